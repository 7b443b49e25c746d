// The names and addresses of the graph's nodes, and the edges that belong to loops.
import { format, href, param, type Schema, shownName } from "../../kit";
import { resourceHref } from "../../resources/links";
import { channelHref, serviceHref } from "../links";
import { nameOf, typeLabel } from "../model";
import { t } from "../texts";

export type Node = Schema<"GraphNode">;
export type Edge = Schema<"GraphEdge">;
export type Loop = Schema<"CatalogLoop">;
export type Graph = { nodes: Node[]; edges: Edge[] };

export const edgeKey = ({ from, to }: Pick<Edge, "from" | "to">) => JSON.stringify([from, to]);

export const nodeName = ({ name, folded }: Node) => (folded ? t.more(folded) : shownName(name));

/** The graph around a node, if the node can be a focus. */
export function focusHref({ id, kind, folded }: Node): string | undefined {
  if (folded || kind === "target" || kind === "source") return undefined;
  return href(["graph"], { focus: id, type: param("type"), depth: param("depth"), view: param("view") });
}

/** The page of the object that a node stands for. */
export function pageHref({ id, kind, name }: Node): string | undefined {
  if (kind === "topic" || kind === "bus") return channelHref(id);
  if (kind === "archive") return resourceHref("archives", { name });
  if (kind === "rule") return href(["rules", ...nameOf(id).split("/")]);
  if (kind === "flow") return href(["flows", name, "steps"]);
  if (kind === "mirror") return href(["mirrors", name]);
  return kind === "service" ? serviceHref(name) : kind === "group" ? href(["groups", name]) : undefined;
}

export function rateOf({ traffic, isUpperBound }: Edge): string {
  return `${traffic?.perSecond && isUpperBound ? "≤ " : ""}${format.rate(traffic?.perSecond)}`;
}

export function typesOf({ types, typeCount }: Edge): string {
  return [...types.map(typeLabel), ...(typeCount > types.length ? [t.more(typeCount - types.length)] : [])].join(", ");
}

/** The ids of the nodes through which a loop leads. */
export function nodesOf({ steps }: Loop): string[] {
  return steps.flatMap(({ channel, kind, consumer, service }) => [
    channel,
    kind === "rule" ? `rule:${nameOf(channel)}/${consumer}` : `${kind}:${consumer}`,
    ...(service ? [`service:${service}`] : []),
  ]);
}

export const loopTone = ({ certainty }: Loop) => (certainty === "possible" ? "warn" : "bad");

/** The most certain loop of each edge that has one. */
export function loopsByEdge(loops: readonly Loop[]): Map<string, Loop> {
  const sorted = loops.toSorted((a, b) => Number(b.certainty === "possible") - Number(a.certainty === "possible"));
  return new Map(
    sorted.flatMap((loop) =>
      nodesOf(loop).map((from, at, ids) => [edgeKey({ from, to: ids[(at + 1) % ids.length] ?? "" }), loop] as const),
    ),
  );
}
