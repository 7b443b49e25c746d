// Names that inputs offer. A list that the user may not read is simply empty.

import { shownName, useGet } from "../kit";
import { connectorOf, type Role, useCatalog } from "./catalog";
import { useValue } from "./draft";
import { textOf } from "./json";

const ONCE = { refreshMs: 0 };
/** Without this parameter, a list is refused unless the user may see all of it. */
export const VISIBLE = { query: { visible: true } };

/** The topics whose names contain the text of an input. */
export function useTopics(name: string): string[] {
  const { value } = useValue(name);
  const q = typeof value === "string" ? value : textOf(Array.isArray(value) ? value.at(-1) : undefined);
  const { data } = useGet("/v1/topics", { query: { q, limit: 30 } }, { ...ONCE, keep: true, delayMs: 100 });
  return data?.items?.map((topic) => shownName(topic.name)) ?? [];
}

export function useBuses(): string[] {
  return useGet("/v1/buses", VISIBLE, ONCE).data?.buses.map((bus) => bus.name) ?? ["default"];
}

/** The connections that a type of target or source can use. */
export function useConnections(type: string, role: Role = "targets"): string[] {
  useCatalog();
  const usable: readonly string[] = connectorOf(role, type)?.credentials ?? [];
  const all = useGet("/v1/connections", VISIBLE).data?.connections ?? [];
  return all.filter(({ auth }) => usable.includes("type" in auth ? auth.type : "certificate")).map(({ name }) => name);
}

export function useDestinations(): string[] {
  return useGet("/v1/destinations", VISIBLE, ONCE).data?.destinations.map(({ name }) => name) ?? [];
}

export const timeZones = () => Intl.supportedValuesOf("timeZone");
