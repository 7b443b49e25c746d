// Rules and flows store their positions in consumer groups. The pages show such a group under its owner's name.
import { get, href, shownName, useQuery } from "../kit";
import { resourceHref } from "../resources/links";
import { t } from "./texts";

export interface Owner {
  kind: keyof typeof t.owners;
  name: string;
  href: string;
  bus?: string;
  target?: string;
}

/** A flow also keeps a private copy of its positions, under its id. */
export const isPrivateCopy = (group: string) => /^FLOW_GROUP_[0-9a-f]{16}_\d+$/.test(group);

export function ownerOf(group: string): Owner | undefined {
  const flow = isPrivateCopy(group) ? undefined : group.match(/^FLOW_GROUP_(.+)/)?.[1];
  if (flow) return { kind: "flow", name: flow, href: href(["flows", flow]) };
  // A group's name cannot contain dots, so it has `|` in their place.
  const [prefix, bus, rule, last] = group.replaceAll("|", ".").split("%");
  if (prefix !== "EVENTBRIDGE" || !bus) return undefined;
  if (rule) return { kind: "rule", name: rule, bus, target: last, href: href(["rules", bus, rule]) };
  if (last) return { kind: "replay", name: last, href: resourceHref("replays", { bus, name: `${bus}/${last}` }) };
  return { kind: "bus", name: bus, href: resourceHref("buses", { name: bus }) };
}

/** The name of a group, or that of its owner: "Rule large-orders". */
export function groupLabel(group: string): string {
  const owner = ownerOf(group);
  return owner ? t.owners[owner.kind](owner.name) + (owner.target ? ` › ${owner.target}` : "") : shownName(group);
}

export const groupHref = (group: string) => ownerOf(group)?.href ?? href(["groups", group]);

/** Whether a rule or flow is paused. Its group does not know that, and merely stops advancing. */
export function useOwnerPaused(owner: Owner | undefined): boolean {
  const load = async (signal: AbortSignal) => {
    const { kind, name, bus = "" } = owner as Owner;
    if (kind === "flow") return (await get("/v1/flows/{flow}", { path: { flow: name }, signal })).paused;
    return (await get("/v1/buses/{bus}/rules/{rule}", { path: { bus, rule: name }, signal })).state === "paused";
  };
  const canPause = owner?.kind === "flow" || owner?.kind === "rule";
  return useQuery(canPause ? owner.href : null, load, { refreshMs: 15_000 }).data ?? false;
}
