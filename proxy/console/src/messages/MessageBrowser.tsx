// The messages of a topic: the filter, the volume over time, the list, and the chosen message beside it.
import { Check, Columns3, Download, Inbox, Pause, Play, RotateCw, SearchX } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { useRef, useState } from "preact/hooks";
import type { BodyField } from "../body/BodyViewer";
import { fieldPaths } from "../body/json";
import {
  Button,
  Card,
  Empty,
  ErrorNote,
  format,
  get,
  Legend,
  Menu,
  MissingBrokers,
  Notice,
  param,
  Skeleton,
  Split,
  Status,
  setParams,
  useQuery,
} from "../kit";
import { ExportDialog } from "./ExportDialog";
import { FilterBox } from "./FilterBox";
import { MessagePanel } from "./MessagePanel";
import { MessageTable } from "./MessageTable";
import type { Message } from "./message";
import { OrderMenu } from "./OrderMenu";
import { choosePeriod, PeriodMenu } from "./PeriodMenu";
import { addTerm, COLUMNS_MAX, periodLabel, range, readScope, type Scope, toggleColumn } from "./scope";
import { t } from "./texts";
import { useMessages } from "./useMessages";
import { BARS, Volume } from "./Volume";
import "./messages.css";

type List = ReturnType<typeof useMessages>;

interface Props {
  topic: string;
  /** `topic` names an archive, which can only be searched. */
  isArchive?: boolean;
  compacted?: boolean;
  /** When the topic last stored a message. */
  lastStoredMs: number | null | undefined;
  /** Changes when the user has sent messages, which starts the search again. */
  revision: number;
  /** Is shown while the topic has no messages. */
  empty: ComponentChildren;
}

export function MessageBrowser({ topic, isArchive, compacted, lastStoredMs, revision, empty }: Props) {
  const scope = readScope();
  const [live, selected] = [!isArchive && param("live") !== "", param("message")];
  const list = useMessages(topic, scope, live, revision, isArchive);
  const [exporting, setExporting] = useState(false);
  const [pointing, setPointing] = useState(false);
  // The rows of a tail stand still while the user points at them or reads one.
  const held = live && (pointing || selected !== "") && list.tail !== undefined;
  const shown = useRef(list.items);
  if (!held || !shown.current?.length) shown.current = list.items;
  const rows = shown.current ?? [];
  const index = rows.findIndex((it) => [it.position, it.id, it.offsetId].includes(selected));
  const step = (to: Message | undefined) => (index >= 0 && to ? () => setParams({ message: to.position }) : undefined);
  const panel = selected && (
    <MessagePanel
      topic={topic}
      isArchive={isArchive}
      id={selected}
      onClose={() => setParams({ message: null })}
      steps={{ above: step(rows[index - 1]), below: step(rows[index + 1]), oldestFirst: scope.oldestFirst }}
      onSent={list.reload}
      marked={scope.columns}
      fieldActions={(field) => <FieldActions field={field} scope={scope} />}
    />
  );
  const newest = Math.max(
    list.startedMs ?? Number.POSITIVE_INFINITY,
    rows.at(scope.oldestFirst ? -1 : 0)?.storedMs ?? 0,
  );
  const outdated =
    !live && !scope.oldestFirst && range(scope.period).toMs === undefined && (lastStoredMs ?? 0) > newest;
  const place = [
    scope.broker,
    scope.queue !== undefined && t.queue(scope.queue),
    scope.offset !== undefined && (scope.oldestFirst ? t.sinceOffset : t.upToOffset)(format.count(scope.offset)),
  ]
    .filter(Boolean)
    .join(" · ");
  const blank =
    list.items?.length === 0 &&
    !list.hasHidden &&
    !scope.q &&
    !scope.period &&
    !scope.broker &&
    scope.queue === undefined;
  const actions = (
    <>
      {!blank && !live && !isArchive && (
        <Legend series={[{ label: t.searched }, { label: t.notSearched, color: "idle" }]} />
      )}
      <ColumnMenu rows={rows} scope={scope} />
      {!live && (
        <Button
          kind={outdated ? "link" : "quiet"}
          compact
          icon={RotateCw}
          label={outdated ? undefined : t.refresh}
          onClick={list.reload}
        >
          {outdated && t.showNew}
        </Button>
      )}
    </>
  );
  return (
    <>
      <div class="row wrap toolbar">
        <PeriodMenu period={scope.period} onChange={choosePeriod} />
        <OrderMenu scope={scope} rows={rows} />
        <FilterBox
          q={scope.q}
          onChange={(q) => setParams({ q, message: null }, { push: true })}
          onRepeat={list.reload}
          place={{ text: place, remove: () => setParams({ broker: null, queue: null, offset: null }, { push: true }) }}
        />
        {!isArchive && (
          <>
            <Button
              icon={live ? Pause : Play}
              pressed={live}
              onClick={() =>
                setParams(live ? { live: null } : { live: 1, period: null, offset: null, order: null, message: null })
              }
            >
              {t.follow}
            </Button>
            <Button icon={Download} onClick={() => setExporting(true)}>
              {t.export}
            </Button>
          </>
        )}
      </div>
      <MissingBrokers missing={list.missing} />
      {list.hasHidden && <Notice>{t.hasHidden}</Notice>}
      <div class="browser">
        <Split panel={panel}>
          <Card
            title={t.messages}
            actions={actions}
            footer={
              list.items &&
              !(blank && !live) && <Progress list={list} scope={scope} live={live} held={held} compacted={compacted} />
            }
          >
            {!blank && !isArchive && <SearchedVolume topic={topic} scope={scope} list={list} live={live} />}
            <ErrorNote error={list.error} retry={list.reload} />
            <div
              class="rows"
              onPointerMove={(event) => setPointing(event.pointerType === "mouse")}
              onPointerLeave={() => setPointing(false)}
              onFocusIn={(event) => (event.target as Element).matches(":focus-visible") && setPointing(true)}
              onFocusOut={() => setPointing(false)}
            >
              {rows.length > 0 ? (
                <MessageTable rows={rows} fields={scope.columns} current={rows[index]?.position} wide={!panel} />
              ) : list.searching ? (
                <Skeleton rows={8} />
              ) : list.error ? null : blank && !live && !list.missing?.length ? (
                empty
              ) : (
                <Nothing scope={scope} live={live} complete={list.page !== undefined && !list.page.next} />
              )}
            </div>
          </Card>
        </Split>
      </div>
      {exporting && <ExportDialog topic={topic} scope={scope} onClose={() => setExporting(false)} />}
    </>
  );
}

function SearchedVolume({ topic, scope, list, live }: { topic: string; scope: Scope; list: List; live: boolean }) {
  const { fromMs = 0, toMs } = range(live ? "15m" : scope.period);
  const volume = useQuery(
    [topic, live, scope.period, list.startedMs],
    (signal) => get("/v1/topics/{topic}/volume", { path: { topic }, query: { fromMs, toMs, buckets: BARS }, signal }),
    { refreshMs: live ? 5000 : 0, keep: true, delayMs: list.startedMs ? 0 : 500 },
  );
  // The list works without the bars, and shows its own error if the topic cannot be read.
  if (volume.error) return null;
  const all = { fromMs: 0, toMs: Number.POSITIVE_INFINITY };
  const reached = list.page?.reachedMs;
  const part = scope.oldestFirst ? { ...all, toMs: reached ?? 0 } : { ...all, fromMs: reached ?? Date.now() };
  const searched = live ? all : list.page && (list.page.next ? part : all);
  return <Volume volume={volume.data} searched={searched} onRange={(from, to) => choosePeriod(`${from}-${to}`)} />;
}

/** Says how far the search has come, or what the tail has received. */
function Progress(props: { list: List; scope: Scope; live: boolean; held: boolean; compacted?: boolean }) {
  const { list, scope, live, held, compacted } = props;
  const { page, tail, items = [] } = list;
  const counts = tail && t.received(tail.received, tail.skipped);
  if (live) {
    const state = list.error ? t.disconnected : !tail ? t.connecting : held ? t.held : t.live;
    return (
      <>
        <Status tone={list.error ? "bad" : tail && !held ? "good" : undefined}>
          <b>{state}</b>
        </Status>
        <span class="muted grow">{counts}</span>
      </>
    );
  }
  const words = scope.oldestFirst ? t.forwards : t;
  const extent = page?.next
    ? (scope.q ? words.searchedPart : words.listedPart)(page.scanned, page.total, format.time(page.reachedMs))
    : page && (scope.q ? t.searchedAll(page.total) : t.listedAll);
  return (
    <>
      <span class="grow" role="status">
        <b>{(scope.q ? t.matchCount : t.messageCount)(items.length)}</b> <span class="muted">{counts ?? extent}</span>
      </span>
      {compacted && <span class="muted">{t.onlyLatest}</span>}
      {list.searching && <span class="spinner muted" />}
      {(list.searching || page?.next) && (
        <Button compact onClick={list.searching ? list.stop : list.further}>
          {list.searching ? t.stop : scope.q ? t.searchFurther : words.showMore}
        </Button>
      )}
    </>
  );
}

function Nothing({ scope, live, complete }: { scope: Scope; live: boolean; complete: boolean }) {
  if (live) return <Empty icon={Inbox}>{scope.q ? t.waitingFor(scope.q) : t.waiting}</Empty>;
  const clear = () => setParams({ q: null, broker: null, queue: null, offset: null }, { push: true });
  const action = scope.period ? (
    <Button onClick={() => choosePeriod("")}>{t.searchAllTime}</Button>
  ) : (
    <Button onClick={clear}>{t.clearFilter}</Button>
  );
  const period = periodLabel(scope.period);
  return (
    <Empty icon={SearchX} action={action}>
      {!complete
        ? (scope.oldestFirst ? t.forwards : t).noMatchYet
        : scope.q
          ? t.noMatch(scope.q, period)
          : t.noMessage(period)}
    </Empty>
  );
}

/** Offers the fields of the listed bodies as columns. */
function ColumnMenu({ rows, scope }: { rows: Message[]; scope: Scope }) {
  const found = rows.slice(0, 10).flatMap((it) => fieldPaths(it.decoded?.json ?? it.body ?? "", 12));
  const items = [...new Set([...scope.chosen, ...found])].slice(0, 16).map((path) => ({
    label: path,
    icon: scope.columns.includes(path) ? Check : undefined,
    disabled: columnRefusal(path, scope),
    onClick: () => toggleColumn(path),
  }));
  if (items.length === 0) return null;
  return (
    <div class="choices quiet-menu">
      <Menu icon={Columns3} items={items}>
        {t.columns}
      </Menu>
    </div>
  );
}

function columnRefusal(path: string, { chosen, columns }: Scope): string | false {
  if (columns.includes(path)) return !chosen.includes(path) && t.columnOfFilter;
  return columns.length >= COLUMNS_MAX && t.tooManyColumns(COLUMNS_MAX);
}

function FieldActions({ field, scope }: { field: BodyField; scope: Scope }) {
  return (
    <>
      <code class="grow clip">{field.path}</code>
      <Button
        compact
        disabled={field.text.length > 256 && t.valueTooLong}
        onClick={() => addTerm(`${field.path} = ${field.text}`)}
      >
        {t.filterByValue}
      </Button>
      <Button compact disabled={columnRefusal(field.path, scope)} onClick={() => toggleColumn(field.path)}>
        {scope.chosen.includes(field.path) ? t.removeColumn : t.addColumn}
      </Button>
    </>
  );
}
