// Finds numbers whose digits do not survive a step or a save, so that the form can say so.

import { entries, get, type Json, Raw, stringify } from "./json";

export type Respelled = [before: string, after: string];

const children = (value: Json | undefined): [string | number, Json][] =>
  Array.isArray(value) ? [...value.entries()] : entries(value);

/** The numbers in a value that have no exact float, or that a float would print differently. */
function rawNumbers(value: Json | undefined): string[] {
  return value instanceof Raw ? [value.text] : children(value).flatMap(([, child]) => rawNumbers(child));
}

/** The first constant that a rule stores in another spelling, such as 19.9 for 19.90. A long number keeps its digits. */
export function roundedInRule(value: Json | undefined): Respelled | undefined {
  for (const text of rawNumbers(value)) {
    const stored = String(Number(text)).replace(/^-?\d+$/, "$&.0");
    const isPadded = stored === text.replace(/(\.\d+?)0+$/, "$1");
    if (stored !== text && isPadded) return [text, stored];
  }
  return undefined;
}

/** The first number that has the same place and value after a step, but other digits. */
export function respelled(before: Json | undefined, after: Json | undefined): Respelled | undefined {
  if (before instanceof Raw) {
    const text = stringify(after);
    return text !== before.text && Number(text) === Number(before.text) ? [before.text, text] : undefined;
  }
  for (const [key, child] of children(before)) {
    const found = respelled(child, get(after, [key]));
    if (found) return found;
  }
  return undefined;
}
