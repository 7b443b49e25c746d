// Finds the rules and flows that use each type of source or target.
import { type Role, typeOf } from "../editor/catalog";
import { exact } from "../editor/exact";
import { get, items, type Json } from "../editor/json";
import { href, session } from "../kit";
import { ofBuses } from "../rules/List";
import { type Rule, ruleHref } from "../rules/model";

export interface Use {
  role: Role;
  type: string;
  name: string;
  href: string;
}

/** A rule or flow with several targets of one type uses that type once. */
function usesOf(definition: Json, name: string, href: string): Use[] {
  const of = (role: Role, ends: Json[]) => [...new Set(ends.map(typeOf))].map((type) => ({ role, type, name, href }));
  const source = get(definition, ["source"]);
  return [...of("sources", source ? [source] : []), ...of("targets", items(get(definition, ["targets"])))];
}

export async function loadUses(signal: AbortSignal): Promise<Use[]> {
  const query = { status: false, visible: true };
  const [rules, { flows }] = await Promise.all([
    ofBuses<Rule>("rules", "", signal),
    session.value?.features.flows ? exact("GET", "/v1/flows", { query, signal }) : { flows: [] },
  ]);
  return [
    ...rules.flatMap((rule) => usesOf(rule, rule.name, ruleHref(rule))),
    ...flows.flatMap(({ name, definition }) => usesOf(definition, name, href(["flows", name]))),
  ];
}
