// The key figures of a rule, and the figures of each of its targets.

import { get, items, type Json, textOf } from "../editor/json";
import { targetAddress, targetIcon } from "../editor/Target";
import { t as shared } from "../editor/texts";
import { useTrends } from "../editor/trends";
import { Badge, Card, type Column, common, Figures, format, type Schema, Table, useQuery } from "../kit";
import { translated } from "../texts/reports";
import { waitingEvents } from "./dialogs";
import { rateOf } from "./List";
import { type Rule, ruleHref, rulePath } from "./model";
import { t } from "./texts";

interface Props {
  rule: Rule;
  rates: Schema<"HistoryRates"> | undefined;
  dead: Schema<"DeadLetterSource">[] | undefined;
}

const sum = (counts: number[] | undefined) => counts?.reduce((total, count) => total + count, 0);

export function Summary({ rule, rates, dead }: Props) {
  // Counting reads the backlog, so it is repeated less often than the other figures.
  const key = [rule.bus, rule.name, rule.modifiedMs, rule.state];
  const waiting = useQuery(key, waitingEvents(rule).load, { refreshMs: 15_000 }).data;
  const plot = useTrends(rulePath(rule), ["eventsDelivered", "eventsFailed"]);
  const letters = sum(dead?.map(({ count }) => count));
  return (
    <>
      <Figures
        figures={[
          {
            label: t.delivered,
            value: format.rate(rateOf(rates, rule, "delivered")),
            note: t.deliveredNote,
            plot: plot("eventsDelivered", "p1"),
            href: ruleHref(rule, "traffic"),
          },
          {
            label: t.failed,
            value: format.rate(rateOf(rates, rule, "failed")),
            note: t.failedNote,
            plot: plot("eventsFailed", "p4"),
            href: ruleHref(rule, "traffic"),
          },
          {
            label: shared.backlog,
            value: format.compact(sum(waiting && Object.values(waiting.targets))),
            note: waiting?.complete === false ? t.backlogAtLeast : t.backlogNote,
          },
          {
            label: common.pages["dead-letters"],
            value: format.compact(letters),
            tone: letters ? "bad" : undefined,
            note: t.notRedriven,
            href: ruleHref(rule, "dead-letters"),
          },
        ]}
      />
      <Targets rule={rule} rates={rates} dead={dead} waiting={waiting} />
    </>
  );
}

function Targets({ rule, rates, dead, waiting }: Props & { waiting: Schema<"WaitingEvents"> | undefined }) {
  const nameOf = (target: Json) => textOf(get(target, ["name"]));
  const title = (target: Json) => {
    const Icon = targetIcon(target);
    return (
      <span class="row" translate={false}>
        <Icon class="icon muted" aria-hidden="true" />
        {nameOf(target)}
      </span>
    );
  };
  const failed = (target: Json) => {
    const rate = rateOf(rates, rule, "failed", nameOf(target));
    return rate ? <Badge tone="bad">{format.rate(rate)}</Badge> : format.rate(rate);
  };
  const letters = (target: Json) => {
    const source = dead?.find((one) => one.target === nameOf(target));
    if (!source) return format.count(dead && 0);
    return (
      <a href={ruleHref(rule, "dead-letters")}>
        <Badge tone="bad" title={source.reasons[0] && translated(source.reasons[0].reason)}>
          {format.count(source.count)}
        </Badge>
      </a>
    );
  };
  const columns: Column<Json>[] = [
    { title: shared.target, cell: title },
    { title: t.receiver, class: "mono fill", optional: true, cell: targetAddress },
    {
      title: shared.connection,
      class: "mono muted",
      optional: true,
      cell: (target) => textOf(get(target, ["connection"])) || format.UNKNOWN,
    },
    {
      title: t.delivered,
      number: true,
      cell: (target) => format.rate(rateOf(rates, rule, "delivered", nameOf(target))),
    },
    { title: t.failed, number: true, cell: failed },
    {
      title: shared.backlog,
      number: true,
      cell: (target) => (waiting?.complete === false ? "≥ " : "") + format.count(waiting?.targets[nameOf(target)]),
    },
    { title: common.pages["dead-letters"], number: true, cell: letters },
  ];
  const targets = items(rule.targets);
  return (
    <Card class="roomy" title={shared.targets} note={targets.length === 0 && t.noTargets}>
      {targets.length > 0 && <Table label={shared.targets} columns={columns} rows={targets} rowKey={nameOf} />}
    </Card>
  );
}
