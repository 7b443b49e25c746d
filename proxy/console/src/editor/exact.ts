// Requests and commands whose JSON contains users' definitions or events, and so must keep its text.

import { takeNotices } from "../api/notices";
import { indentJson } from "../body/json";
import {
  type Answer,
  type Method,
  type Options,
  type RequestOptions,
  type Route,
  type Schema,
  send,
  versionIn,
  withVersion,
} from "../kit";
import { type Json, type JsonObject, parse, stringify } from "./json";

/** A type of the API in which events, definitions and free values keep their text. */
export type Exact<T> = unknown extends T
  ? Json
  : T extends Schema<"Event"> | Schema<"FlowDefinition">
    ? JsonObject
    : T extends object
      ? { [Key in keyof T]: Exact<T[Key]> }
      : T;

/** Sends a request to a route that is computed. Prefer `exact`, which checks the types. */
export async function exactAt<T>(method: Method, route: string, options: RequestOptions & { json?: Json }): Promise<T> {
  const { json, ...rest } = options;
  const body = json === undefined ? {} : { raw: stringify(json), headers: { "content-type": "application/json" } };
  const response = await send(method, route, { ...rest, ...body });
  const text = await response.text();
  return withVersion(text === "" ? undefined : takeNotices(parse(text)), versionIn(route, response)) as T;
}

export function exact<M extends Method, P extends Route<Lowercase<M>>>(
  method: M,
  route: P,
  options: Options<P, Lowercase<M>> & { json?: Json },
) {
  return exactAt<Exact<Answer<P, Lowercase<M>>>>(method, route, options as RequestOptions);
}

/** The command that saves one object of a manifest's list, such as `flows`. */
export function applyCommand(list: string, object: Json, flags = ""): string {
  return `ferromq apply${flags} -f - <<'EOF'\n${indentJson(stringify({ [list]: [object] }))}\nEOF`;
}
