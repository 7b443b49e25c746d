// Places the nodes of a graph in columns from left to right, and routes its edges.

type Node = { id: string; level: number };
type Edge = { from: string; to: string };
export type Point = { x: number; y: number };

/** The width of a node and the gap between columns. Either way, five columns or fewer fit a screen of 1,440 px. */
const [WIDE, NARROW] = [
  [184, 112],
  [148, 84],
] as const;
const WIDE_COLUMNS_MAX = 4;
export const NODE_HEIGHT = 48;
const ROW_GAP = 16;
const MARGIN = 16;
/** The distance between the lanes below the nodes, in which edges run that do not lead to the right. */
const LANE_GAP = 24;
const CORNER = 8;
const LABEL_WIDTH = 56;

export interface Layout {
  width: number;
  height: number;
  nodeWidth: number;
  /** The top left corner of each node. */
  places: Map<string, Point>;
  /** For each edge, its SVG path and the centre of its label. */
  routes: { path: string; label: Point }[];
}

/** Sorts each column by the rows of its neighbours, from the focus outwards. Rates have no effect, so nodes stay put. */
function rowsOf(nodes: readonly Node[], edges: readonly Edge[], levels: number[]): Map<string, number> {
  const rows = new Map<string, number>();
  for (const level of levels.toSorted((a, b) => Math.abs(a) - Math.abs(b))) {
    const column = nodes
      .filter((node) => node.level === level)
      .map(({ id }) => {
        const near = edges.flatMap(({ from, to }) => rows.get(from === id ? to : to === id ? from : "") ?? []);
        return { id, wanted: near.reduce((sum, row) => sum + row, 0) / (near.length || 1) };
      })
      .sort((a, b) => a.wanted - b.wanted || (a.id < b.id ? -1 : 1));
    // Each node gets its wanted row or the next free one. The column then moves back by the average displacement.
    let free = Number.NEGATIVE_INFINITY;
    const placed = column.map((node) => {
      const row = Math.max(node.wanted, free);
      free = row + 1;
      return { ...node, row };
    });
    const shift = placed.reduce((sum, node) => sum + node.row - node.wanted, 0) / placed.length;
    for (const { id, row } of placed) rows.set(id, row - shift);
  }
  return rows;
}

export function layOut(nodes: readonly Node[], edges: readonly Edge[]): Layout {
  const levels = [...new Set(nodes.map((node) => node.level))].sort((a, b) => a - b);
  const columns = new Map(nodes.map(({ id, level }) => [id, levels.indexOf(level)]));
  // An edge that skips columns gets a row of its own in each of them, so that it crosses no node.
  const passes = edges.map(({ from, to }): Node[] =>
    levels
      .slice((columns.get(from) ?? 0) + 1, columns.get(to))
      .map((level) => ({ id: `${from} ${to} ${level}`, level })),
  );
  const parts = edges.flatMap(({ from, to }, at) => {
    const ids = [from, ...(passes[at] ?? []).map(({ id }) => id), to];
    return ids.slice(1).map((to, step) => ({ from: ids[step] as string, to }));
  });
  const all = [...nodes, ...passes.flat()];
  const rows = rowsOf(all, parts, levels);
  const top = Math.min(...rows.values());
  const [nodeWidth, gap] = levels.length > WIDE_COLUMNS_MAX ? NARROW : WIDE;
  const side = MARGIN + gap / 4;
  const places = new Map<string, Point>();
  for (const { id, level } of all) {
    const x = side + levels.indexOf(level) * (nodeWidth + gap);
    places.set(id, { x, y: Math.round(MARGIN + ((rows.get(id) ?? 0) - top) * (NODE_HEIGHT + ROW_GAP)) });
  }
  let bottom = Math.max(...[...places.values()].map(({ y }) => y)) + NODE_HEIGHT;
  const fanOut = (id: string) => edges.filter(({ from }) => from === id).length;
  const fanIn = (id: string) => edges.filter(({ to }) => to === id).length;
  const port = (id: string, offset: number) => {
    const { x, y } = places.get(id) as Point;
    return { x: x + offset, y: y + NODE_HEIGHT / 2 };
  };
  const routes = edges.map(({ from, to }, at) => {
    let [start, lead] = [port(from, nodeWidth), ""];
    const end = port(to, 0);
    if (end.x < start.x) {
      bottom += LANE_GAP;
      return detour(start, end, bottom);
    }
    for (const { id } of passes[at] ?? []) {
      lead += `${curve(start, port(id, 0), 0).path}h${nodeWidth}`;
      start = port(id, nodeWidth);
    }
    const last = curve(start, end, lead ? 0 : fanOut(from) - fanIn(to));
    return { path: lead + last.path, label: lead ? { x: start.x - nodeWidth / 2, y: start.y } : last.label };
  });
  const width = 2 * side + levels.length * (nodeWidth + gap) - gap;
  return { width, height: bottom + MARGIN, nodeWidth, places, routes };
}

/** The label stands at the end that fewer edges share, where labels are furthest apart. */
function curve(start: Point, end: Point, fan: number) {
  const room = Math.min(LABEL_WIDTH, (end.x - start.x) / 2);
  const [left, right] = fan > 0 ? [start.x, end.x - room] : fan < 0 ? [start.x + room, end.x - 6] : [start.x, end.x];
  const bend = (left + right) / 2;
  const [x, y] = fan > 0 ? [end.x - 36, end.y] : fan < 0 ? [start.x + 32, start.y] : [bend, (start.y + end.y) / 2];
  const path = `M${start.x} ${start.y}H${left}C${bend} ${start.y} ${bend} ${end.y} ${right} ${end.y}H${end.x}`;
  return { path, label: { x, y } };
}

/** Runs down between two columns, along a lane below all nodes, and up again. */
function detour(start: Point, end: Point, lane: number) {
  const [down, up] = [start.x + 2 * CORNER, end.x - 3 * CORNER];
  const turn = up < down ? -CORNER : CORNER;
  const path = [
    `M${start.x} ${start.y}H${down - CORNER}q${CORNER} 0 ${CORNER} ${CORNER}`,
    `V${lane - CORNER}q0 ${CORNER} ${turn} ${CORNER}`,
    `H${up - turn}q${turn} 0 ${turn} ${-CORNER}`,
    `V${end.y + CORNER}q0 ${-CORNER} ${CORNER} ${-CORNER}H${end.x}`,
  ];
  return { path: path.join(""), label: { x: (down + up) / 2, y: lane } };
}
