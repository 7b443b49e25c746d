// Recent administrative changes, elections and restarts.

import { ChevronRight, History } from "lucide-preact";
import { decode } from "../frame/segment";
import {
  Badge,
  changeLabel,
  common,
  Empty,
  Freshness,
  format,
  get,
  ListCard,
  Page,
  Time,
  texts,
  usePagedList,
  withShownNames,
} from "../kit";
import en from "../texts/changes.en";
import zh from "../texts/changes.zh";
import { type Row as Change, fold } from "./fold";

/** An operation without the escapes of its path, and with the Kafka names of its topic and its group. */
const shownOperation = (operation: string) =>
  operation.replace(/(?<=\/)[^/]+/g, (segment) => withShownNames(decode(segment)));

const t = texts(en, zh);

export default function Changes() {
  const list = usePagedList(
    "changes",
    async (query, signal) => {
      // The server's total counts the records, of which a row can have several.
      const { items, next, missing } = await get("/v1/changes", { query, signal });
      const rows = fold(items);
      return { items: rows, next, missing, total: next || query.after ? null : rows.length };
    },
    { sort: "-time", limit: 100 },
  );
  // A change has no id, so its position distinguishes it from an equal change in the same millisecond.
  const items = list.data?.items ?? [];
  const key = (change: Change) => `${change.time} ${items.filter(({ time }) => time === change.time).indexOf(change)}`;
  return (
    <Page title={common.pages.changes} note={t.note} actions={<Freshness query={list} />}>
      <ListCard<Change>
        list={list}
        label={common.pages.changes}
        filter={t.filterChanges}
        rowKey={key}
        columns={[
          { title: t.time(format.zone()), sort: "time", cell: ({ time }) => <Time ms={time} /> },
          { title: t.change, class: "lines fill", cell: (change) => <Description change={change} /> },
          items.some(({ user }) => user) && {
            title: t.user,
            cell: ({ user }) => <span translate={false}>{user || format.UNKNOWN}</span>,
          },
          { title: t.from, class: "mono muted", optional: true, cell: ({ source }) => source || format.UNKNOWN },
          {
            title: t.server,
            class: "muted",
            optional: true,
            cell: ({ servers }) => <span translate={false}>{servers.join(", ")}</span>,
          },
          {
            title: t.result,
            cell: ({ kind, outcome }) =>
              kind === "proxyLoss" ? <Badge tone="bad">{t.lost}</Badge> : <Outcome outcome={outcome} />,
          },
        ]}
        empty={<Empty icon={History}>{t.noChanges}</Empty>}
      />
    </Page>
  );
}

function Description({ change: { kind, operation, object, parts } }: { change: Change }) {
  return (
    <>
      {kind === "request" ? changeLabel(operation, [{ operation, object }, ...parts]) : t.kinds[kind]}{" "}
      <code class="muted">
        {kind === "request" ? `${shownOperation(operation)} ${withShownNames(object)}` : object}
      </code>
      {parts.length > 0 && (
        <details class="more">
          <summary class="small">
            <ChevronRight class="icon" aria-hidden="true" />
            {t.toBrokers(parts.length)}
          </summary>
          {parts.map((part, at) => (
            <p key={at} class="mono muted">
              {[part.servers.join(", "), `${part.operation} ${withShownNames(part.object)}`, part.user, part.source]
                .filter(Boolean)
                .join(" · ")}
            </p>
          ))}
        </details>
      )}
    </>
  );
}

function Outcome({ outcome }: { outcome: string }) {
  if (outcome === "done") return <span class="muted">{t.done}</span>;
  if (outcome === "unknown") return <Badge>{t.unknown}</Badge>;
  if (outcome === "denied") return <Badge tone="warn">{t.denied}</Badge>;
  return (
    <>
      <Badge tone="bad">{t.failed}</Badge>{" "}
      <span class="muted small optional" translate={false}>
        {outcome.replace(/^failed: /, "")}
      </span>
    </>
  );
}
