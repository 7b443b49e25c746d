// The group, rule or flow to which dead letters belong.

import { takeNotices } from "../api/notices";
import { ferromq, href, type RequestOptions, type Schema, send } from "../kit";
import type { Selection } from "./selection";

export type Consumer = Pick<Schema<"DeadLetterSource">, "kind" | "name" | "bus" | "target">;

/** The parameters that select a consumer on the page of all dead letters. The name of a rule is `BUS/RULE`. */
export const paramsOf = ({ kind, name, bus, target }: Consumer) => ({
  kind,
  name: bus ? `${bus}/${name}` : name,
  target,
});

/** A target that the user has not named is called `target`, which says nothing beside the name of its rule. */
export const hasOwnName = (target: string | null | undefined) => Boolean(target) && target !== "target";

export function consumerHref({ kind, name, bus }: Consumer): string {
  return href({ group: ["groups", name], rule: ["rules", bus ?? "", name], flow: ["flows", name, "steps"] }[kind]);
}

/** The flags of `ferromq dead` that name a consumer. */
export function flagsOf({ kind, name, bus, target }: Consumer) {
  return { bus, [kind]: name, target };
}

export const listCommand = (consumer: Consumer) => ferromq("dead list", [], flagsOf(consumer));

/** The route that lists some dead letters of a consumer, and its parameters. */
export function listRequest(
  { kind, name, bus, target }: Consumer,
  { ids, ...filter }: Selection,
): [string, RequestOptions] {
  const route = {
    group: "/v1/groups/{name}/dead-letters",
    flow: "/v1/dead-letters/flows/{name}",
    rule: "/v1/dead-letters/rules/{bus}/{name}",
  }[kind];
  return [route, { path: { name, bus: bus ?? "" }, query: { ...filter, id: ids, target } }];
}

export async function loadLetters(
  consumer: Consumer,
  selection: Selection,
  page: { after?: string; limit: number },
  signal: AbortSignal,
): Promise<Schema<"DeadLetterPage">> {
  const [route, { path, query }] = listRequest(consumer, selection);
  return takeNotices(await (await send("GET", route, { path, query: { ...query, ...page }, signal })).json());
}
