// A saved flow as the pages see it.

import { exact } from "../editor/exact";
import { type JsonObject, stringify } from "../editor/json";
import { href, type Schema, versionOf, withVersion } from "../kit";

export type FlowStatus = Schema<"FlowStatus">;

export type Flow = Omit<Schema<"Flow">, "definition"> & { definition: JsonObject };

/** Only the definition must keep its text. A figure such as `0.0` has to be a number. */
const withFigures = (flow: JsonObject): Flow =>
  withVersion({ ...JSON.parse(stringify(flow)), definition: flow.definition }, versionOf(flow));

export const loadFlow = async (flow: string, signal?: AbortSignal) =>
  withFigures(await exact("GET", "/v1/flows/{flow}", { path: { flow }, signal }));

export const loadFlows = async (signal: AbortSignal) =>
  (await exact("GET", "/v1/flows", { query: { visible: true }, signal })).flows.map(withFigures);

/** The address `#/flows/new` is the editor, so a flow with that name needs its tab in the address. */
export const flowHref = (name: string, tab = name === "new" ? "steps" : "") =>
  href(["flows", name, tab].filter(Boolean));
