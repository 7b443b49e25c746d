// The values of a result as text, as CSV and as JSON lines. Numbers keep their digits.
import { isJson } from "../body/json";
import { Raw, stringify } from "../editor/json";
import type { Schema } from "../kit";
import { csvLine } from "../messages/csv";

export type ResultColumn = Schema<"SqlResultColumn">;
export type Value = null | number | Raw | string | { base64: string };
export type Row = readonly Value[];

export const isNumber = (value: Value | undefined) => typeof value === "number" || value instanceof Raw;

export const isBytes = (value: Value | undefined): value is { base64: string } =>
  typeof value === "object" && value !== null && "base64" in value;

/** NULL is empty, and bytes are Base64. */
export function textOf(value: Value | undefined): string {
  if (value instanceof Raw) return value.text;
  return isBytes(value) ? value.base64 : String(value ?? "");
}

/** Whether a column has numbers, and otherwise only NULL. */
export const hasNumbers = (rows: readonly Row[], at: number) =>
  rows.some((row) => isNumber(row[at])) && rows.every((row) => row[at] === null || isNumber(row[at]));

/** Whether a value is shown as a date and a time. */
export const isTime = (value: Value, type: ResultColumn["type"] | undefined): value is number =>
  type === "timestamp" && typeof value === "number" && !Number.isNaN(new Date(value).getTime());

export function toCsv(columns: readonly ResultColumn[], rows: readonly Row[]): string[] {
  const cell = (value: Value, at: number) =>
    isTime(value, columns[at]?.type) ? new Date(value).toISOString() : textOf(value);
  // The byte order mark makes spreadsheets read the file as UTF-8.
  return ["\ufeff", csvLine(columns.map(({ name }) => name)), ...rows.map((row) => csvLine(row.map(cell)))];
}

export function toJsonLines(columns: readonly ResultColumn[], rows: readonly Row[]): string[] {
  const keys = uniqueNames(columns).map((name) => JSON.stringify(name));
  // In valid JSON, a line break can only be white space.
  const json = (value: Value, at: number) =>
    columns[at]?.type === "json" && typeof value === "string" && isJson(value)
      ? value.replace(/[\r\n]/g, " ")
      : stringify(value);
  return rows.map((row) => `{${row.map((value, at) => `${keys[at]}:${json(value, at)}`).join(",")}}\n`);
}

/** The columns of a result can have the same name, which the keys of an object cannot. */
function uniqueNames(columns: readonly ResultColumn[]): string[] {
  const used = new Set<string>();
  return columns.map(({ name }) => {
    let unique = name;
    for (let number = 2; used.has(unique); number++) unique = `${name}_${number}`;
    used.add(unique);
    return unique;
  });
}
