// The graph of the whole cluster. The API has only graphs around one node, so this joins those of the busiest channels.
import { ApiError, get, type Schema } from "../../kit";
import { type Edge, edgeKey, type Graph, type Node } from "./model";

const CHANNELS_MAX = 24;
/** No further channel is added to a graph of this size. */
const NODES_MAX = 120;
const REQUESTS_MAX = 4;

export type ClusterGraph = Schema<"Lineage"> & { channels: number; total: number };

export async function loadCluster(signal: AbortSignal): Promise<ClusterGraph> {
  const query = { sort: "-perSecond", limit: CHANNELS_MAX };
  const { items, total, missing } = await get("/v1/catalog/channels", { query, signal });
  const [nodes, edges] = [new Map<string, Node>(), new Map<string, Edge>()];
  const around = async ({ channel: focus }: { channel: string }) => {
    const graph: Graph = await get("/v1/graph", { query: { focus, depth: 2 }, signal }).catch((error) =>
      error instanceof ApiError && error.status === 404 ? { nodes: [], edges: [] } : Promise.reject(error),
    );
    // The id of a folded node is unique only in its own graph.
    const own = (id: string) => (id.startsWith("more:") ? `${id}/${focus}` : id);
    for (const node of graph.nodes) nodes.set(own(node.id), { ...node, id: own(node.id) });
    for (const edge of graph.edges.map((edge) => ({ ...edge, from: own(edge.from), to: own(edge.to) })))
      edges.set(edgeKey(edge), edge);
  };
  let channels = 0;
  while (channels < items.length && nodes.size < NODES_MAX) {
    const batch = items.slice(channels, channels + REQUESTS_MAX);
    await Promise.all(batch.map(around));
    channels += batch.length;
  }
  // The order of the answers must not move the nodes.
  const sorted = <T>(map: Map<string, T>) => [...map].sort(([a], [b]) => (a < b ? -1 : 1)).map(([, value]) => value);
  return { nodes: levelled(sorted(nodes), sorted(edges)), edges: sorted(edges), missing, channels, total };
}

/** Gives each node a level after those of its predecessors. The edge that closes a loop is ignored. */
function levelled(nodes: Node[], edges: Edge[]): Node[] {
  const next = new Map(nodes.map(({ id }) => [id, [] as string[]]));
  for (const { from, to } of edges) next.get(from)?.push(to);
  const reached = new Set(edges.map(({ to }) => to));
  const isChannel = ({ kind }: Node) => kind === "topic" || kind === "bus";
  const [order, visited] = [[] as string[], new Set<string>()];
  const visit = (id: string) => {
    if (visited.has(id)) return;
    visited.add(id);
    next.get(id)?.forEach(visit);
    order.unshift(id);
  };
  for (const { id } of [...nodes.filter(({ id }) => !reached.has(id)), ...nodes.filter(isChannel), ...nodes]) visit(id);
  const forward = (id: string) => next.get(id)?.filter((to) => order.indexOf(to) > order.indexOf(id)) ?? [];
  // The first channels have the level 0, and their producers -1.
  const levels = new Map(nodes.map((node) => [node.id, isChannel(node) ? 0 : -1]));
  const level = (id: string) => levels.get(id) ?? 0;
  for (const id of order) for (const to of forward(id)) levels.set(to, Math.max(level(to), level(id) + 1));
  for (const id of order.filter((id) => !reached.has(id) && forward(id).length > 0))
    levels.set(id, Math.min(...forward(id).map(level)) - 1);
  return nodes.map((node) => ({ ...node, level: level(node.id) }));
}
