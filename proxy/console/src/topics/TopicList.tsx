// The list of topics with their figures.
import "./topics.css";
import { CircleCheck, Download, Eraser, Layers, Plus, Trash2, X } from "lucide-preact";
import { useEffect, useState } from "preact/hooks";
import { download } from "../body/download";
import { count, Name, wait } from "../groups/cells";
import {
  Badge,
  Button,
  Checkbox,
  common,
  Empty,
  ErrorNote,
  Freshness,
  format,
  get,
  href,
  ListCard,
  Page,
  param,
  Select,
  Sparkline,
  setParams,
  shownName,
  Time,
  toast,
  useAction,
  useGet,
  usePagedList,
} from "../kit";
import { BulkAccess, BulkDelete, BulkPurge, SELECTED_MAX } from "./BulkDialog";
import { topicsCsv } from "./csv";
import { lastReceivedMs, receivedRate, sizeText } from "./figures";
import { allTopics, type Filter, type Topic } from "./find";
import { KINDS, TopicDialog } from "./TopicDialog";
import { t } from "./texts";

export function TopicList() {
  const kind = KINDS.find((it) => it === param("kind"));
  const filter = { system: param("system") ? true : undefined, unused: param("unused") ? true : undefined, kind };
  const list = usePagedList(
    ["topics", filter],
    (page, signal) => get("/v1/topics", { query: { ...page, ...filter }, signal }),
    {
      sort: "name",
    },
  );
  const [creating, setCreating] = useState(false);
  const search = { ...filter, q: list.q || undefined };
  // The selection lasts across pages, but not across filters, which would hide selected topics.
  const [selected, setSelected] = useState<ReadonlySet<string>>(new Set());
  useEffect(() => setSelected(new Set()), [JSON.stringify(search)]);
  const select = (keys: Set<string>) => {
    const isElsewhere = (name: string) => !list.data?.items.some((it) => it.name === name);
    setSelected(new Set([...keys, ...[...selected].filter(isElsewhere)]));
  };
  const exporting = useAction(() => downloadCsv(search));
  const names = list.data?.items
    .map((it) => it.name)
    .toSorted()
    .join();
  const trends = useGet(
    "/v1/history",
    names ? { query: { topic: names, metrics: "messagesIn", period: "1h", points: 180 } } : null,
    { refreshMs: 30_000, keep: true, delayMs: 200 },
  );
  const trend = (name: string) => trends.data?.series.find((it) => it.topic === name)?.values;
  const set = (name: string) => (value: string | boolean) => setParams({ [name]: value, after: null });
  const create = (kind?: "primary") => (
    <Button kind={kind} icon={Plus} needs={["Create", "Topic"]} onClick={() => setCreating(true)}>
      {t.create}
    </Button>
  );
  const showAll = <Button href={href(["topics"])}>{t.showAll}</Button>;
  const empty = kind ? (
    <Empty icon={Layers} action={showAll}>
      {t.noneOfKind}
    </Empty>
  ) : filter.unused ? (
    <Empty icon={CircleCheck} action={showAll}>
      {t.noneUnused}
    </Empty>
  ) : (
    <Empty icon={Layers} action={create()} command="ferromq topic create orders">
      {t.none}
    </Empty>
  );
  return (
    <Page
      title={common.pages.topics}
      note={filter.unused && t.unusedRule}
      actions={
        <>
          <Freshness query={list} />
          <Button icon={Download} busy={exporting.busy} onClick={exporting.run}>
            {t.downloadCsv}
          </Button>
          {create("primary")}
        </>
      }
    >
      <ErrorNote error={exporting.error} />
      <ListCard<Topic>
        list={list}
        label={common.pages.topics}
        filter={t.filter}
        tools={
          <>
            <Select
              label={t.kind}
              value={kind ?? ""}
              options={[["", t.allKinds], ...KINDS.map((it) => [it, t.kinds[it]] as const)]}
              onChange={set("kind")}
            />
            <Checkbox label={t.onlyUnused} value={Boolean(filter.unused)} onChange={set("unused")} />
            <Checkbox label={t.withSystem} value={Boolean(filter.system)} onChange={set("system")} />
          </>
        }
        empty={empty}
        noMatch={list.q.includes("*") ? t.noPatternMatch(list.q) : undefined}
        selected={selected}
        onSelect={select}
        rowKey={(it) => it.name}
        rowHref={(it) => href(["topics", it.name])}
        columns={[
          { title: t.topic, sort: "name", cell: (it) => <Name>{shownName(it.name)}</Name> },
          { title: t.kind, sort: "kind", class: "muted", optional: true, cell: (it) => t.kinds[it.kind] },
          { title: t.queues, sort: "queues", number: true, optional: true, cell: (it) => format.count(it.queues) },
          { title: t.messages, sort: "messages", number: true, cell: (it) => count(it.messages) },
          {
            title: t.size,
            sort: "bytes",
            number: true,
            optional: true,
            cell: (it) => (
              <span title={it.bytesEstimated ? t.sizeEstimated : t.asStored}>
                {count(it.bytes, () => sizeText(it))}
              </span>
            ),
          },
          {
            title: t.rate,
            sort: "rate",
            number: true,
            optional: true,
            cell: (it) => count(receivedRate(it), format.rate),
          },
          {
            title: t.lastHour,
            optional: true,
            cell: (it) => <Sparkline values={trend(it.name)} color={it.rate ? "p1" : "muted"} />,
          },
          {
            title: t.lastMessage,
            sort: "lastStoredMs",
            number: true,
            class: "muted",
            optional: true,
            cell: (it) => <Time relative ms={lastReceivedMs(it)} />,
          },
          { title: t.groups, sort: "groups", number: true, optional: true, cell: (it) => count(it.groups) },
          { title: t.longestWait, sort: "waitMs", number: true, optional: true, cell: (it) => wait(it.waitMs) },
          { title: t.state, cell: (it) => <Marks topic={it} /> },
        ]}
      />
      {selected.size > 0 && (
        <Selection selected={selected} onChange={setSelected} search={search} total={list.data?.total ?? 0} />
      )}
      {creating && (
        <TopicDialog
          name={list.data?.items.length || list.q.includes("*") ? "" : list.q}
          onClose={() => setCreating(false)}
        />
      )}
    </Page>
  );
}

/** Saves all topics that match the filters, or only the selected ones. */
async function downloadCsv(search: Filter, only?: ReadonlySet<string>) {
  const { items, missing } = await allTopics(search);
  if (missing.length > 0)
    toast(common.missing(format.list([...new Set(missing.map((it) => it.broker))])), { tone: "warn" });
  download(topicsCsv(items.filter(({ name }) => only?.has(name) ?? true)), "topics.csv");
}

function Selection(props: {
  selected: ReadonlySet<string>;
  onChange: (selected: ReadonlySet<string>) => void;
  search: Filter;
  total: number;
}) {
  const { selected, onChange, search, total } = props;
  const [dialog, setDialog] = useState<"delete" | "purge" | "access">();
  const selectAll = useAction(async () => {
    const { items } = await allTopics(search);
    onChange(new Set(items.map(({ name }) => name)));
  });
  const exporting = useAction(() => downloadCsv(search, selected));
  const tooMany = selected.size > SELECTED_MAX && t.tooManySelected(SELECTED_MAX);
  const bulk = {
    names: [...selected].sort(),
    onDeselect: (names: string[]) => onChange(new Set([...selected].filter((name) => !names.includes(name)))),
    onClose: () => setDialog(undefined),
  };
  return (
    <>
      <ErrorNote error={selectAll.error ?? exporting.error} />
      <fieldset class="row wrap selection-bar" aria-label={t.selectedTopics}>
        <b role="status">{t.selected(selected.size)}</b>
        {selected.size < total && total <= SELECTED_MAX && (
          <Button compact kind="link" busy={selectAll.busy} onClick={selectAll.run}>
            {t.selectAll(total)}
          </Button>
        )}
        <Button compact busy={exporting.busy} onClick={exporting.run}>
          {t.downloadSelected}
        </Button>
        <Button compact needs={["Update", "Topic"]} disabled={tooMany} onClick={() => setDialog("access")}>
          {t.changeAccess}
        </Button>
        <Button compact icon={Eraser} needs={["Delete", "Topic"]} disabled={tooMany} onClick={() => setDialog("purge")}>
          {t.purgeAction}
        </Button>
        <Button
          compact
          icon={Trash2}
          needs={["Delete", "Topic"]}
          disabled={tooMany}
          onClick={() => setDialog("delete")}
        >
          {t.deleteAction}
        </Button>
        <Button kind="quiet" icon={X} label={t.clearSelection} onClick={() => onChange(new Set())} />
      </fieldset>
      {dialog === "delete" && <BulkDelete {...bulk} />}
      {dialog === "purge" && <BulkPurge {...bulk} />}
      {dialog === "access" && <BulkAccess {...bulk} />}
    </>
  );
}

/** The badges for everything about a topic that is not the default. */
export function Marks({ topic }: { topic: Topic }) {
  return (
    <span class="row">
      {topic.stuckGroups > 0 && <Badge tone="bad">{t.stuckGroups(topic.stuckGroups)}</Badge>}
      {topic.access !== "read-write" && (
        <Badge tone={topic.system ? undefined : "warn"}>{t.accesses[topic.access]}</Badge>
      )}
      {topic.compacted && <Badge>{t.compacted}</Badge>}
      {topic.system && <Badge>{t.system}</Badge>}
      {topic.unused && !topic.system && <Badge title={t.unusedRule}>{t.unused}</Badge>}
    </span>
  );
}
