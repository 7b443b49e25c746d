// The ways in which the text of an input stands for a JSON value. An empty input is always an absent value.

import { indentJson } from "../body/json";
import { fromInput, get, Invalid, items, type Json, parse, Raw, stringify, textOf, toInput, tryParse } from "./json";
import { parameterOf, parameterText } from "./parameter";
import { t } from "./texts";

export interface Notation {
  show: (value: Json) => string;
  read: (text: string) => Json | undefined;
}

const words = (text: string) => text.split(/[\s,，]+/).filter(Boolean);

export const plain: Notation = { show: textOf, read: (text) => text };

/** A name or a path, in which surrounding spaces are never intended. */
export const word: Notation = { show: textOf, read: (text) => text.trim() || undefined };

/** Text, a path, a template, or any JSON value. */
export const expression: Notation = { show: toInput, read: fromInput };

/** The same for a box of several lines. */
export const longExpression: Notation = {
  show: (value) => (typeof value === "string" && tryParse(value) === undefined ? value : indentJson(stringify(value))),
  read: fromInput,
};

export const parameter: Notation = { show: parameterText, read: parameterOf };

export const number: Notation = {
  show: textOf,
  read: (text) => {
    const value = tryParse(text);
    return typeof value === "number" || value instanceof Raw ? value : new Invalid(t.notNumber);
  },
};

export const json: Notation = {
  show: (value) => (value instanceof Invalid ? "" : indentJson(stringify(value))),
  read: (text) => {
    try {
      return text.trim() ? parse(text) : undefined;
    } catch (error) {
      return new Invalid(t.notJson((error as Error).message));
    }
  },
};

/** The condition of a flow in one line: an expression, or the JSON of another language. */
export const condition: Notation = {
  show: (value) => textOf(get(value, ["expr"]) ?? value),
  read: (text) => (text.trim().startsWith("{") ? json.read(text) : text.trim() ? { expr: text } : undefined),
};

export const list: Notation = { show: (value) => items(value).map(textOf).join(", "), read: words };

export const numbers: Notation = {
  show: list.show,
  read: (text) => words(text).map((one) => number.read(one) ?? null),
};

/** Names that may contain spaces. */
export const columns: Notation = { show: list.show, read: (text) => text.split(",").map((one) => one.trim()) };

/** One name, or a list of names. */
export const names: Notation = {
  show: (value) => (Array.isArray(value) ? list.show(value) : textOf(value)),
  read: (text) => (words(text).length > 1 ? words(text) : words(text)[0]),
};

/** Text in which `\n` and `\t` stand for a line break and a tab. */
export const escaped: Notation = {
  show: (value) => JSON.stringify(textOf(value)).slice(1, -1).replaceAll('\\"', '"'),
  read: (text) => tryParse(`"${text.replaceAll('"', '\\"')}"`) ?? text,
};
