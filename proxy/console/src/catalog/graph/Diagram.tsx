// Draws a graph. Its nodes are links, and its table has the same content for screen readers.
import {
  Archive,
  ArrowRightLeft,
  Boxes,
  Cloud,
  Database,
  Globe,
  Layers,
  type LucideIcon,
  RadioTower,
  Repeat,
  Send,
  Split,
  Users,
  Workflow,
} from "lucide-preact";
import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { classes } from "../../kit";
import { t } from "../texts";
import { layOut, NODE_HEIGHT, type Point } from "./layout";
import { edgeKey, focusHref, type Graph, type Loop, loopTone, type Node, nodeName, rateOf, typesOf } from "./model";

const ICONS: Record<Node["kind"], LucideIcon> = {
  service: Boxes,
  producer: Send,
  source: Database,
  topic: Layers,
  bus: RadioTower,
  group: Users,
  rule: Split,
  flow: Workflow,
  mirror: ArrowRightLeft,
  site: Cloud,
  archive: Archive,
  target: Globe,
};

const at = ({ x, y }: Point) => ({ left: `${x}px`, top: `${y}px` });

export function Diagram({
  graph: { nodes, edges },
  focus,
  loops,
}: {
  graph: Graph;
  focus?: string;
  loops: Map<string, Loop>;
}) {
  const { width, height, nodeWidth, places, routes } = useMemo(() => layOut(nodes, edges), [nodes, edges]);
  const [pointed, setPointed] = useState<string>();
  const frame = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => {
    const [element, { x = 0, y = 0 } = {}] = [frame.current, places.get(focus ?? "")];
    element?.scrollTo(x + (nodeWidth - element.clientWidth) / 2, y + (NODE_HEIGHT - element.clientHeight) / 2);
  }, [focus]);
  const lines = edges.map((edge, index) => {
    const loop = loops.get(edgeKey(edge));
    const look = classes(loop && loopTone(loop), (edge.from === pointed || edge.to === pointed) && "pointed");
    return { edge, loop, look, ...(routes[index] as (typeof routes)[number]) };
  });
  const inOrder = nodes
    .map((node) => ({ node, ...(places.get(node.id) as Point) }))
    .sort((a, b) => a.x - b.x || a.y - b.y);
  return (
    <div ref={frame} class={classes("graph-frame", !focus && "whole")} tabIndex={0}>
      <div class="graph" style={{ width: `${width}px`, height: `${height}px` }}>
        <svg width={width} height={height} aria-hidden="true">
          {lines.map(({ edge, path, look }) => {
            const { x, y } = places.get(edge.to) as Point;
            return (
              <g key={edgeKey(edge)} class={classes("edge", look, !edge.traffic && "dashed")}>
                <path class="line" d={path} />
                <path class="fill" d={`M${x} ${y + NODE_HEIGHT / 2}l-7 -4v8z`} />
              </g>
            );
          })}
        </svg>
        {lines.map(
          ({ edge, loop, look, label }) =>
            (edge.traffic || loop) && (
              <span
                key={edgeKey(edge)}
                class={classes("edge-label", look)}
                style={at(label)}
                title={typesOf(edge)}
                aria-hidden="true"
              >
                {loop && <Repeat class="icon" />}
                {edge.traffic && rateOf(edge)}
              </span>
            ),
        )}
        {inOrder.map(({ node, ...place }) => (
          <Box
            key={node.id}
            node={node}
            place={place}
            width={nodeWidth}
            isFocus={node.id === focus}
            onPoint={setPointed}
          />
        ))}
      </div>
    </div>
  );
}

function Box(props: { node: Node; place: Point; width: number; isFocus: boolean; onPoint: (id?: string) => void }) {
  const { node, onPoint } = props;
  const [Icon, to] = [ICONS[node.kind], focusHref(node)];
  const Tag = to ? "a" : "div";
  return (
    <Tag
      class={classes("node", Boolean(node.folded) && "folded")}
      href={to}
      style={{ ...at(props.place), width: `${props.width}px`, height: `${NODE_HEIGHT}px` }}
      title={node.folded ? undefined : node.id}
      aria-current={props.isFocus || undefined}
      onPointerEnter={() => onPoint(node.id)}
      onPointerLeave={() => onPoint()}
      onFocus={() => onPoint(node.id)}
      onBlur={() => onPoint()}
    >
      <span class="row muted small">
        <Icon class="icon" aria-hidden="true" />
        <span class="clip">
          {t.nodeKinds[node.kind]}
          {node.owner && <span translate={false}>{` · ${node.owner}`}</span>}
        </span>
      </span>{" "}
      <b class="clip" translate={false}>
        {nodeName(node)}
      </b>
    </Tag>
  );
}
