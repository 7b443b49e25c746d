// Buses, and the replays of their past events.

import { History, RadioTower } from "lucide-preact";
import { useState } from "preact/hooks";
import { aboutHref } from "../catalog/links";
import { useValue } from "../editor/draft";
import { applyCommand, exact } from "../editor/exact";
import { Filter, filterSummary } from "../editor/Filter";
import { Text } from "../editor/inputs";
import { firstInvalid, items, type Json, type JsonObject, stringify, textOf } from "../editor/json";
import { list } from "../editor/notations";
import { TimeInput } from "../editor/Start";
import { VISIBLE } from "../editor/suggestions";
import { t as shared } from "../editor/texts";
import {
  Badge,
  Button,
  type Column,
  common,
  curl,
  ErrorNote,
  ferromq,
  format,
  href,
  Notice,
  param,
  request,
  Status,
  useAction,
  useGet,
  useQuery,
} from "../kit";
import { ofBuses, useTargetRates } from "../rules/List";
import type { Rule } from "../rules/model";
import { PublishDialog } from "../rules/PublishDialog";
import { t } from "../rules/texts";
import { sqlHref } from "../sql/link";
import { resourceHref } from "./links";
import { type Item, type Resource, routeOf } from "./Resources";

export const data = (value: Json | undefined) => <span translate={false}>{textOf(value) || format.UNKNOWN}</span>;
export const created = ({ createdMs }: Item) =>
  Boolean(createdMs) && ([t.created, format.dateTime(Number(createdMs))] as const);
export const onBus = (action: string, item: JsonObject) => [action, `Bus:${textOf(item.bus)}`] as const;

const topicOf = (bus: Item) => textOf(bus.topic) || bus.name;
export const link = (to: string, text: string) => (
  <a class="link" href={to} translate={false}>
    {text}
  </a>
);

function useArchives(bus: string): string[] | undefined {
  const archives = useGet("/v1/archives", VISIBLE, { refreshMs: 0 }).data?.archives;
  return archives?.filter((archive) => archive.bus === bus).map(({ name }) => name);
}

function ArchiveLinks({ bus }: { bus: string }) {
  const links = useArchives(bus)?.map((name) => link(resourceHref("archives", { name }), name));
  return links?.length ? <span class="row wrap">{links}</span> : data(undefined);
}

const FIGURES = { refreshMs: 15_000 };
const ROWS_MAX = 1000;

/** A figure is unknown if its list is too long for one request, or lacks a broker. */
function useBusColumns(): Column<Item>[] {
  const channels = useGet("/v1/catalog/channels", { query: { q: "bus:", limit: ROWS_MAX } }, FIGURES).data;
  const rules = useGet("/v1/rules", { query: { limit: ROWS_MAX } }, FIGURES).data;
  const archives = useGet("/v1/archives", VISIBLE, FIGURES).data?.archives;
  const rates = useTargetRates();
  const rate = ({ name }: Item) => {
    const row = channels?.missing.length ? undefined : channels?.items.find(({ channel }) => channel === `bus:${name}`);
    return row && (row.traffic?.perSecond ?? 0);
  };
  const on = <Row extends { bus?: string }>(rows: Row[] | undefined, bus: Item) =>
    rows?.filter((row) => row.bus === bus.name);
  const sum = (bus: Item, kind: "delivered" | "failed") =>
    format.rate(on(rates?.targets, bus)?.reduce((total, target) => total + target[kind], 0));
  return [
    { title: shared.targetTypes.rocketmq, optional: true, class: "mono", cell: topicOf },
    { title: shared.description, optional: true, class: "muted fill", cell: (bus) => data(bus.description) },
    { title: t.eventsIn, number: true, cell: (bus) => format.rate(rate(bus)) },
    { title: t.delivered, number: true, cell: (bus) => sum(bus, "delivered") },
    { title: t.failed, number: true, optional: true, cell: (bus) => sum(bus, "failed") },
    {
      title: common.pages.rules,
      number: true,
      cell: (bus) => format.count(rules?.next ? null : on(rules?.items, bus)?.length),
    },
    {
      title: common.pages.archives,
      number: true,
      optional: true,
      cell: (bus) => format.count(on(archives, bus)?.length),
    },
  ];
}

export const buses: Resource = {
  list: "buses",
  icon: RadioTower,
  columns: useBusColumns,
  facts: (bus) => [
    [shared.targetTypes.rocketmq, link(href(["topics", topicOf(bus)]), topicOf(bus))],
    [common.pages.rules, link(href(["rules"], { bus: bus.name }), t.showRules)],
    [t.resources.webhooks.title, link(resourceHref("webhooks", { bus: bus.name }), t.showWebhooks)],
    [common.pages.catalog, link(aboutHref(topicOf(bus)), t.showTypes)],
    [t.resources.archives.title, <ArchiveLinks key="" bus={bus.name} />],
    [shared.description, data(bus.description)],
    created(bus),
  ],
  initial: () => ({}),
  Form: ({ isSaved }) => (
    <>
      <Text
        name="topic"
        label={shared.targetTypes.rocketmq}
        hint={isSaved ? undefined : t.busTopicHint}
        disabled={isSaved}
      />
      <Text name="description" label={shared.description} prose />
    </>
  ),
  needs: (action, bus) => [action, `Bus:${textOf(bus.name)}`],
  saveCommand: (bus) => applyCommand("buses", bus),
  deleteCommand: (bus) => ferromq("event bus delete", [bus.name]),
  example: "ferromq event bus create shop",
  usedAs: "bus",
  Actions: ({ item }) => {
    const [isOpen, setOpen] = useState(false);
    return (
      <>
        <Button compact needs={["Pub", `Bus:${item.name}`]} onClick={() => setOpen(true)}>
          {t.publishEvent}
        </Button>
        <Button compact href={sqlHref("bus", item.name)}>
          {common.queryWithSql}
        </Button>
        {isOpen && <PublishDialog bus={item.name} onClose={() => setOpen(false)} />}
      </>
    );
  },
};

const REPLAYS = { list: "replays", isOnBus: true } as const;
const period = ({ fromMs, untilMs }: Item) =>
  `${format.time(Number(fromMs))} – ${format.time(Number(untilMs))} ${format.zone()}`;
const ruleNames = (replay: JsonObject) => items(replay.rules).map(textOf);

function replayState({ state }: Item) {
  const label = t.replayStates[state as keyof typeof t.replayStates];
  return state === "finished" ? (
    <Status tone="good">{label}</Status>
  ) : (
    <Badge tone={state === "running" ? "warn" : undefined}>{label}</Badge>
  );
}

export const replays: Resource = {
  ...REPLAYS,
  icon: History,
  isFixed: true,
  columns: () => [
    { title: shared.state, cell: replayState },
    { title: common.period, class: "mono", optional: true, cell: period },
    {
      title: common.pages.rules,
      class: "mono muted fill",
      cell: (replay) => ruleNames(replay).join(", ") || t.allRules,
    },
  ],
  facts: (replay) => [
    [shared.state, replayState(replay)],
    [common.period, period(replay)],
    Boolean(replay.archive) && [t.archive, data(replay.archive)],
    [common.pages.rules, data(ruleNames(replay).join(", ") || t.allRules)],
    [t.filter, <code key="">{filterSummary(replay) || t.allEvents}</code>],
    created(replay),
  ],
  initial: () => ({
    name: `replay-${format.date(Date.now())}-${format.clock(Date.now()).replaceAll(":", "")}`,
    fromMs: Date.now() - 3_600_000,
    untilMs: Date.now(),
    archive: param("archive") || undefined,
    rules: param("rule") ? [param("rule")] : undefined,
  }),
  Form: ReplayForm,
  needs: (_, replay) => onBus("Update", replay),
  saveCommand: (replay) => {
    const { route, path } = routeOf(REPLAYS, replay);
    return curl("PUT", route, { path, raw: stringify(replay), headers: { "content-type": "application/json" } });
  },
  deleteCommand: (replay) => curl("DELETE", routeOf(REPLAYS, replay).route, routeOf(REPLAYS, replay)),
  example: "ferromq event replay yesterday --since 48h --until 24h",
  Actions: ({ item }) => {
    const { route, path } = routeOf(REPLAYS, item);
    const cancel = useAction(() => request("POST", `${route}/cancel`, { path }));
    if (item.state !== "running") return null;
    return (
      <>
        <Button compact needs={onBus("Update", item)} busy={cancel.busy} onClick={cancel.run}>
          {t.stopReplay}
        </Button>
        <ErrorNote error={cancel.error} />
      </>
    );
  },
};

function ReplayForm() {
  const replay = useValue().value as JsonObject;
  const { fromMs, untilMs, pattern, expr } = replay;
  const bus = textOf(replay.bus);
  const rules = useQuery(bus, (signal) => ofBuses<Rule>("rules", bus, signal), { refreshMs: 0 }).data;
  const archives = useArchives(bus);
  // The count reads the bus, so it would be wrong for an archive.
  const isValid =
    typeof fromMs === "number" && typeof untilMs === "number" && !replay.archive && !firstInvalid(pattern);
  const count = (signal: AbortSignal) =>
    exact("POST", "/v1/buses/{bus}/dry-run", {
      path: { bus },
      query: { fromMs: Number(fromMs), untilMs: Number(untilMs), limit: 1 },
      json: { pattern, expr },
      signal,
    });
  const { data: counted, error } = useQuery(isValid ? [bus, fromMs, untilMs, stringify(pattern), expr] : null, count, {
    refreshMs: 0,
    delayMs: 400,
  });
  return (
    <>
      <div class="fields">
        <TimeInput name="fromMs" label={t.from(format.zone())} />
        <TimeInput name="untilMs" label={t.until(format.zone())} />
      </div>
      {!!archives?.length && (
        <Text name="archive" label={t.archive} hint={t.replayArchiveHint} suggestions={archives} />
      )}
      <Text
        name="rules"
        label={common.pages.rules}
        notation={list}
        placeholder={t.allRules}
        suggestions={rules?.map(({ name }) => name)}
      />
      <Filter hint={t.replayFilterHint} />
      {isValid && counted && (
        <Notice tone="warn">{(counted.complete ? t.replayCount : t.replayCountAtLeast)(counted.matched)}</Notice>
      )}
      <ErrorNote error={error} />
    </>
  );
}
