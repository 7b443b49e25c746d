// Converts between the parameters of a rule's target and the text of their inputs.

import { entries, isObject, items, type Json, type JsonObject, stringify, textOf, tryParse } from "./json";

/** The texts that the server computes in a rule. Any other text is a constant there. */
const PATH = /^\$\.[\p{L}_.*]/u;
const TEMPLATE = /\$\{[${]/;

function isComputed(value: Json): boolean {
  if (typeof value === "string") return PATH.test(value) || TEMPLATE.test(value);
  return [...items(value), ...entries(value).map(([, member]) => member)].some(isComputed);
}

/** A text stays as it is, so a constant keeps its spaces and digits. Only JSON that computes something is parsed. */
export function parameterOf(text: string): Json {
  const given = tryParse(text);
  if (given === undefined) return text;
  if (typeof given === "string") return parameterOf(given) === given ? text : given;
  return (isObject(given) && "form" in given) || isComputed(given) ? given : text;
}

/** The inverse of `parameterOf`. A transform is shown as the value that has the same effect, or else as JSON. */
export function parameterText(parameter: Json | undefined): string {
  const value = isObject(parameter) ? (valueOfTransform(parameter) ?? parameter) : parameter;
  return typeof value === "string" && parameterOf(value) !== value ? stringify(value) : textOf(value);
}

function valueOfTransform({ form, value, template, written }: JsonObject): Json | undefined {
  if (form === undefined) return undefined;
  if (typeof written === "string") return tryParse(written);
  if (form === "JSONPATH" && PATH.test(textOf(value))) return value;
  if (form !== "TEMPLATE" || typeof template !== "string" || template.startsWith("$.")) return undefined;

  const paths = new Map(entries(tryParse(textOf(value))));
  const names = Array.from(template.matchAll(/\$\{([^}]*)\}/g), ([, name]) => name ?? "");
  const isPath = (name: string) => /^\$[^}]*$/.test(textOf(paths.get(name)));
  if (names.length === 0 || !names.every(isPath)) return undefined;
  // `${{ }}` would not do here, because an expression accepts fewer paths than a transform.
  return template.replace(/\$\{([^}]*)\}/g, (_, name) => `\${${textOf(paths.get(name))}}`);
}
