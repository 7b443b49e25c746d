// The overview: key figures, throughput, findings, the groups that wait longest, and the brokers.
import "./overview.css";
import { useEffect } from "preact/hooks";
import {
  Card,
  can,
  common,
  Figures,
  Freshness,
  format,
  HistoryLines,
  href,
  Legend,
  Loaded,
  MissingBrokers,
  narrow,
  Page,
  PeriodPicker,
  type Schema,
  Sparkline,
  shownName,
  useGet,
  usePeriod,
  valuesOf,
} from "../kit";
import { overviewCounts } from "./counts";
import { FindingsCard, FindingsPage, SHOWN } from "./Findings";
import { FirstSteps } from "./FirstSteps";
import { BrokersCard, GroupsCard, TopicsCard } from "./tables";
import { t } from "./texts";

const FEW_BROKERS = 4;

export default function OverviewPages({ path }: { path: string[] }) {
  return path[0] === "findings" ? <FindingsPage /> : <Overview />;
}

function Overview() {
  const query = useGet("/v1/overview", { query: usePeriod().query }, { keep: true });
  useEffect(() => {
    if (query.data) overviewCounts.value = query.data.counts;
  }, [query.data]);
  const series = [
    { metric: "messagesIn", label: t.in },
    { metric: "messagesOut", label: t.out },
  ] as const;
  const actions = (
    <>
      <Freshness query={query} />
      <PeriodPicker />
    </>
  );
  return (
    <Page title={common.pages.overview} actions={actions}>
      <Loaded query={query} rows={12}>
        {(overview) => (
          <>
            <MissingBrokers missing={overview.missing} />
            <FirstSteps overview={overview} />
            <KeyFigures overview={overview} />
            <div class="columns overview">
              <Card title={t.throughput} note={t.perSecond} actions={<Legend series={series} />}>
                <HistoryLines history={overview.history} series={series} height={plotHeight(overview.findings.total)} />
              </Card>
              <FindingsCard findings={overview.findings} />
            </div>
            <div class="columns">
              {!overview.findings.items.some(({ code }) => code === "noBrokers") && <GroupsCard overview={overview} />}
              <div class="stack overview-side">
                {can(["Get", "Cluster"]) && <BrokersCard brokers={overview.brokers} />}
                {overview.brokers.length <= FEW_BROKERS && Boolean(overview.counts.topics) && (
                  <TopicsCard rows={Math.max(3, overview.groups.length - overview.brokers.length - 3)} />
                )}
              </div>
            </div>
          </>
        )}
      </Loaded>
    </Page>
  );
}

/** The plot grows with the findings beside it. It has the height of three. */
function plotHeight(findings: number): number {
  const further = narrow.value ? 0 : Math.max(0, Math.min(findings, SHOWN) - 3);
  return 236 + further * 80 + (further > 0 && findings > SHOWN ? 44 : 0);
}

function KeyFigures({ overview }: { overview: Schema<"Overview"> }) {
  const { history, bytesIn, bytesOut, groups } = overview;
  const slowest = groups[0]?.waitMs ? groups[0] : undefined;
  // The rates are absent if a broker does not report the figures of its groups.
  const isComplete = overview.missing.length === 0 && overview.messagesOut != null;
  const troubled = slowest && ["stuck", "fallingBehind", "noMembers"].includes(slowest.state);
  const total = (metric: Schema<"HistoryMetric">) =>
    history.series.find((series) => series.metric === metric)?.total ?? 0;
  const [delivered, attempts] = [total("eventsDelivered"), total("eventsDelivered") + total("eventsFailed")];
  const spark = (metric: Schema<"HistoryMetric">, color: "p1" | "p2" | "p3" | "bad" | "muted") => (
    <Sparkline large color={color} least={metric === "waitMs" ? 5000 : 0} values={valuesOf(history, metric)} />
  );
  return (
    <Figures
      figures={[
        {
          label: t.messagesIn,
          value: format.rate(overview.messagesIn),
          note: bytesIn != null && t.into(format.bytes(bytesIn), overview.activeTopics),
          href: href(["topics"], { sort: "-rate" }),
          plot: spark("messagesIn", "p1"),
        },
        {
          label: t.messagesOut,
          value: format.rate(overview.messagesOut),
          note: bytesOut != null && t.to(format.bytes(bytesOut), overview.activeGroups),
          href: href(["groups"]),
          plot: spark("messagesOut", "p2"),
        },
        {
          label: t.longestWait,
          value: format.duration(slowest?.waitMs),
          note: slowest
            ? t.inGroup(shownName(slowest.group))
            : isComplete && !groups.some((it) => it.lag > 0) && t.noWait,
          href: href(slowest ? ["groups", slowest.group] : ["groups"]),
          plot: spark("waitMs", troubled ? "bad" : "muted"),
        },
        {
          label: t.eventsDelivered,
          value: format.percent(attempts > 0 ? delivered / attempts : null),
          note: attempts > 0 ? t.ofAttempts(format.compact(Math.round(attempts))) : t.noEvents,
          href: href(["rules"]),
          plot: spark("eventsDelivered", "p3"),
        },
      ]}
    />
  );
}
