// The page of all dead letters: the groups, rules and flows that have some, and below them the letters of one.

import { CircleCheck } from "lucide-preact";
import { useRef } from "preact/hooks";
import {
  Badge,
  Card,
  type Column,
  common,
  Empty,
  FilterInput,
  Freshness,
  format,
  hrefWith,
  Loaded,
  MissingBrokers,
  Notice,
  Page,
  param,
  type Schema,
  Segments,
  shownName,
  storedName,
  Table,
  Time,
  useGet,
  useParam,
} from "../kit";
import { translated } from "../texts/reports";
import { type Consumer, hasOwnName, paramsOf } from "./consumer";
import { Letters } from "./Letters";
import { NO_FILTER } from "./selection";
import { t } from "./texts";
import "./dead.css";

type Source = Schema<"DeadLetterSource">;

const SOURCES_MAX = 200;
const KINDS = ["group", "rule", "flow"] as const;

const keyOf = (consumer: Consumer) => Object.values(paramsOf(consumer)).join(" ");

function consumerInAddress(): Consumer | undefined {
  const [kind, name] = [KINDS.find((kind) => kind === param("kind")), param("name")];
  if (!kind || !name) return undefined;
  const [bus, rule] = name.includes("/") ? name.split("/") : ["default", name];
  return kind === "rule"
    ? { kind, bus, name: rule ?? "", target: param("target") || undefined }
    : { kind, name: kind === "group" ? storedName(name) : name };
}

export default function DeadLetters() {
  const [q, setQ] = useParam("find");
  const [only, setOnly] = useParam("only");
  const [sort, setSort] = useParam("order", "-newestMs");
  const kind = KINDS.find((kind) => kind === only);
  const query = useGet(
    "/v1/dead-letters",
    { query: { q, kind, sort, limit: SOURCES_MAX } },
    { keep: true, delayMs: q ? 150 : 0 },
  );
  const { items = [], total = 0, deadLetters, warnings = [] } = query.data ?? {};
  // Without a choice, the first consumer is open. It stays open when a refresh changes the order.
  const first = useRef<Source | undefined>(undefined);
  first.current = items.find((source) => first.current && keyOf(source) === keyOf(first.current)) ?? items[0];
  const shown = consumerInAddress() ?? first.current;
  const consumer = shown && { kind: shown.kind, name: shown.name, bus: shown.bus, target: shown.target };
  // An address without a target stands for all targets of a rule.
  const current = consumer && items.find((source) => `${keyOf(source)} `.startsWith(`${keyOf(consumer).trim()} `));
  const reasons = ({ kind, reasons: [main, ...others] }: Source) =>
    main ? (
      <>
        {others.length > 0 && (
          <Badge title={others.map(({ reason, count }) => `${count} × ${translated(reason)}`).join("\n")}>
            {t.reasons(others.length + 1)}
          </Badge>
        )}{" "}
        <span translate={false}>{translated(main.reason)}</span>
      </>
    ) : (
      <span class="muted">{kind === "group" ? t.groupReason : format.UNKNOWN}</span>
    );
  const columns: Column<Source>[] = [
    {
      title: t.consumer,
      sort: "name",
      cell: ({ name, target }) => (
        <span translate={false}>
          {shownName(name)}
          {hasOwnName(target) && <span class="muted">{` › ${target}`}</span>}
        </span>
      ),
    },
    { title: t.kind, class: "muted", cell: (source) => t.kinds[source.kind] },
    { title: t.mainReason, class: "fill", optional: true, cell: reasons },
    { title: common.pages["dead-letters"], sort: "count", number: true, cell: (source) => format.count(source.count) },
    { title: t.oldest, number: true, optional: true, cell: (source) => <Time ms={source.oldestMs} relative /> },
    {
      title: t.newest,
      sort: "newestMs",
      number: true,
      optional: true,
      cell: (source) => <Time ms={source.newestMs} relative />,
    },
  ];
  const rowHref = (source: Source) => hrefWith({ ...paramsOf(source), ...NO_FILTER, after: null, letter: null });
  return (
    <Page
      title={common.pages["dead-letters"]}
      badges={deadLetters ? <Badge tone="bad">{format.count(deadLetters)}</Badge> : null}
      note={t.note}
      actions={<Freshness query={query} />}
    >
      <div class="row wrap toolbar">
        <FilterInput label={common.filter} value={q} onChange={setQ} />
        <Segments
          label={t.kind}
          value={kind ?? ""}
          options={[["", t.all], ...KINDS.map((kind) => [kind, common.pages[`${kind}s`]] as const)]}
          onChange={setOnly}
        />
      </div>
      <MissingBrokers missing={query.data?.missing} />
      {warnings.slice(0, 3).map((warning) => (
        <Notice key={warning} tone="warn">
          <span translate={false}>{translated(warning)}</span>
        </Notice>
      ))}
      <Card
        class="dead-sources roomy"
        footer={
          total > items.length && <span class="muted small">{t.firstSources(items.length, format.count(total))}</span>
        }
      >
        <Loaded query={query} rows={3}>
          {() =>
            items.length ? (
              <Table
                label={t.consumers}
                columns={columns}
                rows={items}
                rowKey={keyOf}
                rowHref={rowHref}
                current={current && keyOf(current)}
                sort={sort}
                onSort={setSort}
              />
            ) : (
              <Empty icon={CircleCheck} command="ferromq dead list">
                {q ? common.noMatch(q) : t.none}
              </Empty>
            )
          }
        </Loaded>
      </Card>
      {consumer && <Letters key={keyOf(consumer)} consumer={consumer} named />}
    </Page>
  );
}
