// The graph of the cluster or around one node, as a diagram or a table, and the loops of the catalogue.
import { Network } from "lucide-preact";
import { type ComponentChildren, Fragment } from "preact";
import { useState } from "preact/hooks";
import {
  ApiError,
  Badge,
  Button,
  Card,
  type Column,
  Combo,
  Command,
  Empty,
  ErrorNote,
  ferromq,
  isLimited,
  Loaded,
  MissingBrokers,
  Notice,
  narrow,
  param,
  type Query,
  type Schema,
  Segments,
  Select,
  setParams,
  shownName,
  Table,
  Time,
  useGet,
  useParam,
  useQuery,
} from "../../kit";
import { graphHref, listHref } from "../links";
import { nameOf, typeLabel } from "../model";
import { Name, useNames } from "../parts";
import { t } from "../texts";
import { loadCluster } from "./cluster";
import { Diagram } from "./Diagram";
import {
  type Edge,
  edgeKey,
  focusHref,
  type Graph,
  type Loop,
  loopsByEdge,
  loopTone,
  type Node,
  nodeName,
  pageHref,
  rateOf,
  typesOf,
} from "./model";

const DEPTHS = ["1", "2", "3", "4", "6", "8"];
const LOOPS_MAX = 20;

export function ClusterView() {
  const graph = useQuery("cluster", loadCluster, { refreshMs: 15_000 });
  const { channels = 0, total = 0 } = graph.data ?? {};
  return (
    <>
      <div class="row wrap toolbar">
        <FocusInput focus="" />
      </div>
      {channels < total && <Notice>{t.busiestChannels(channels, total)}</Notice>}
      <GraphCard title={t.wholeCluster} graph={graph} none={isLimited() ? t.noneReadable : t.noGraph} />
    </>
  );
}

/** With `isFixed`, the page is that of the focus, and offers no other one. */
export function FocusView({ focus, isFixed }: { focus: string; isFixed?: boolean }) {
  const type = param("type");
  const [depth, setDepth] = useParam("depth", "2");
  const graph = useGet("/v1/graph", { query: { focus, type, depth: Number(depth) } }, { keep: true });
  const centre = graph.data?.nodes[0];
  const types = new Set([...(graph.data?.edges.flatMap((edge) => edge.types) ?? []), type].filter(Boolean).sort());
  const title = centre ? (
    <>
      <span class="muted">{t.nodeKinds[centre.kind]}</span> <Name>{shownName(centre.name)}</Name>
    </>
  ) : (
    <Name>{shownName(nameOf(focus))}</Name>
  );
  return (
    <>
      <div class="row wrap toolbar">
        {!isFixed && <FocusInput focus={focus} />}
        <span class="contents" translate={false}>
          <Select
            label={t.type}
            value={type}
            options={[["", t.allTypes], ...[...types].map((type) => [type, type] as const)]}
            onChange={(type) => setParams({ type })}
          />
        </span>
        <Select
          label={t.depth}
          value={depth}
          options={DEPTHS.map((it) => [it, t.steps(Number(it))])}
          onChange={setDepth}
        />
        <Button href={graphHref()}>{t.wholeCluster}</Button>
      </div>
      <GraphCard
        title={title}
        graph={graph}
        focus={centre?.id}
        page={centre && !isFixed ? pageHref(centre) : undefined}
        none={isLimited() ? t.noneReadable : isFixed ? t.noGraph : t.noSuchNode(focus)}
      />
      <Command text={ferromq("event catalog graph", [focus], { type, depth, diagram: "mermaid" })} />
    </>
  );
}

function GraphCard(props: {
  title: ComponentChildren;
  graph: Query<Schema<"Lineage">>;
  focus?: string;
  /** The address of the page of the focus. */
  page?: string;
  /** The sentence for a graph without nodes. */
  none: string;
}) {
  const { graph, page } = props;
  // A phone has room for only one column of the diagram.
  const [view, setView] = useParam("view", narrow.value ? "table" : "diagram");
  const loops = useGet("/v1/catalog/loops", {}, { refreshMs: 15_000 });
  const marked = loopsByEdge(loops.data?.items ?? []);
  const isEmpty = (graph.error instanceof ApiError && graph.error.status === 404) || graph.data?.nodes.length === 0;
  const actions = !isEmpty && (
    <>
      {page && (
        <Button compact href={page}>
          {t.open}
        </Button>
      )}
      <Segments label={t.view} value={view} options={Object.entries(t.views)} onChange={setView} />
    </>
  );
  const footer = graph.data && !isEmpty && (
    <span class="muted small grow">{view === "table" ? t.ratesNote : t.graphNote}</span>
  );
  return (
    <>
      <MissingBrokers missing={graph.data?.missing} />
      <Card title={props.title} actions={actions} footer={footer}>
        {isEmpty ? (
          <Empty icon={Network}>{props.none}</Empty>
        ) : (
          <Loaded query={graph}>
            {(data) =>
              view === "table" ? (
                <Edges graph={data} loops={marked} />
              ) : (
                <Diagram graph={data} focus={props.focus} loops={marked} />
              )
            }
          </Loaded>
        )}
      </Card>
      <Loops query={loops} />
    </>
  );
}

/** Accepts the name of a channel or service, or the id of any node. */
function FocusInput({ focus }: { focus: string }) {
  const known = [...useNames("channels"), ...useNames("services").map((name) => `service:${name}`)];
  const find = (name: string) => known.find((id) => nameOf(id) === name || shownName(nameOf(id)) === name);
  const plain = (id: string) => (find(nameOf(id)) === id ? shownName(nameOf(id)) : id);
  const [typed, setTyped] = useState<{ at: string; text: string }>();
  const text = typed?.at === focus ? typed.text : plain(focus);
  const submit = (event: Event) => {
    event.preventDefault();
    const name = text.trim();
    const id = find(name) ?? (name.includes(":") || !name ? name : `topic:${name}`);
    setTyped(undefined);
    setParams({ focus: id, type: null }, { push: true });
  };
  return (
    <form class="row focus-form" onSubmit={submit}>
      <Combo
        class="grow"
        label={t.focus}
        placeholder={t.focus}
        suggestions={known.map(plain)}
        value={text}
        onChange={(text) => setTyped({ at: focus, text })}
      />
      <Button submit>{t.show}</Button>
    </form>
  );
}

function Edges({ graph: { nodes, edges }, loops }: { graph: Graph; loops: Map<string, Loop> }) {
  const byId = new Map(nodes.map((node) => [node.id, node]));
  const level = (id: string) => byId.get(id)?.level ?? 0;
  const end = (id: string) => {
    const node = byId.get(id) as Node;
    return (
      <span class="edge-end">
        <span class="muted">{t.nodeKinds[node.kind]}</span> <Name to={focusHref(node)}>{nodeName(node)}</Name>
      </span>
    );
  };
  const state = (edge: Edge) => {
    const loop = loops.get(edgeKey(edge));
    if (loop) return <Badge tone={loopTone(loop)}>{t.certainties[loop.certainty]}</Badge>;
    const isFolded = byId.get(edge.from)?.folded || byId.get(edge.to)?.folded;
    return !edge.traffic && !isFolded && <Badge>{t.noTraffic}</Badge>;
  };
  const columns: Column<Edge>[] = [
    { title: t.from, cell: (edge) => end(edge.from) },
    { title: t.to, cell: (edge) => end(edge.to) },
    { title: t.lists.types, optional: true, class: "mono fill", cell: typesOf },
    { title: t.notes, optional: true, cell: state },
    { title: t.rate, number: true, cell: rateOf },
    { title: t.lastSent, number: true, optional: true, cell: (edge) => <Time relative ms={edge.traffic?.lastMs} /> },
  ];
  const rows = edges.toSorted((a, b) => level(a.from) - level(b.from) || edgeKey(a).localeCompare(edgeKey(b)));
  if (rows.length === 0) return <Empty>{t.noEdges}</Empty>;
  return <Table label={t.edges} columns={columns} rows={rows} rowKey={edgeKey} />;
}

function Loops({ query }: { query: Query<Schema<"CatalogLoops">> }) {
  const { items = [], isTruncated } = query.data ?? {};
  if (items.length === 0 && !isTruncated) return <ErrorNote error={query.error} retry={query.reload} />;
  return (
    <Card title={t.loops} note={t.loopsNote} padded>
      {isTruncated && <Notice tone="warn">{t.loopsTruncated}</Notice>}
      {items.slice(0, LOOPS_MAX).map((loop, at) => (
        <p key={at} class="breaks">
          <Badge tone={loopTone(loop)}>{t.certainties[loop.certainty]}</Badge>{" "}
          {loop.steps.map(({ channel, type, kind, consumer, service }, step) => (
            <Fragment key={step}>
              <Name to={graphHref(channel)}>{shownName(nameOf(channel))}</Name> <code>{typeLabel(type)}</code>
              {` → ${t.nodeKinds[kind]} `}
              <Name>{consumer}</Name>
              {service && ` → ${t.nodeKinds.service} `}
              {service && <Name>{service}</Name>}
              {" → "}
            </Fragment>
          ))}
          <Name>{shownName(nameOf(loop.steps[0]?.channel ?? ""))}</Name>
        </p>
      ))}
      {items.length > LOOPS_MAX && <Name to={listHref("findings")}>{t.more(items.length - LOOPS_MAX)}</Name>}
    </Card>
  );
}
