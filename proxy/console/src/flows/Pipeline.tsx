// The source, the steps and the targets of a saved flow, each with its figures.

import { Code, LogIn, type LucideIcon } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { filterSummary } from "../editor/Filter";
import { entries, get, items, type Json, textOf } from "../editor/json";
import { targetAddress, targetIcon } from "../editor/Target";
import { t as shared } from "../editor/texts";
import { Badge, Card, type Column, format, href, shownName, Table, type useRates } from "../kit";
import { translated } from "../texts/reports";
import { backlog as backlogOf } from "./Inside";
import type { Flow, FlowStatus } from "./model";
import { hasOutsideSource, sourceNames } from "./Source";
import { isStateful, kindOf, TEMPLATES } from "./templates";
import { t } from "./texts";

interface Part {
  key: string;
  icon: LucideIcon;
  title: string;
  detail: ComponentChildren;
  /** The beginning of the names of its tasks, if it has tasks of its own. */
  tasks?: string;
  counts: (status: FlowStatus) => { in?: number; out?: number; dead?: number } | undefined;
}

function stepDetail(step: Json): string {
  const settings = entries(step)[0]?.[1];
  const text = kindOf(step) === "filter" ? filterSummary(settings) : textOf(settings);
  return text.slice(0, 400).replace(/\s+/g, " ");
}

function topicLink(name: string) {
  return (
    <a key={name} href={href(["topics", name])}>
      {shownName(name)}{" "}
    </a>
  );
}

function partsOf({ definition }: Flow): Part[] {
  const names = sourceNames(definition);
  const config = get(definition, ["source", "config"]);
  const isLocalTopic =
    !hasOutsideSource(definition) && get(config, ["topic"]) !== undefined && get(config, ["nameserver"]) === undefined;
  const detail = [
    isLocalTopic ? names.map(topicLink) : `${names.join(", ")} `,
    <span key="" class="muted">
      {textOf(get(config, ["tags"]) ?? get(config, ["sql"]))}
    </span>,
  ];
  const source: Part = {
    key: "source",
    icon: LogIn,
    title: shared.source,
    detail,
    tasks: "source/",
    counts: ({ read }) => ({ out: read }),
  };
  const steps = items(definition.steps).map((step, at, all): Part => {
    const kind = kindOf(step);
    return {
      key: `step ${at}`,
      icon: kind ? TEMPLATES[kind].icon : Code,
      title: t.stepTitle(at + 1, kind ? t.steps[kind] : "JSON"),
      detail: <span class="muted">{stepDetail(step)}</span>,
      tasks: isStateful(step) ? `state/${all.slice(0, at + 1).filter(isStateful).length}/` : undefined,
      counts: (status) => status.steps?.[at],
    };
  });
  const targets = items(definition.targets).map((target): Part => {
    const [name, address] = [textOf(get(target, ["name"])), targetAddress(target)];
    const isLocal =
      get(target, ["type"]) === "rocketmq" && !get(target, ["config", "nameserver"]) && !address.includes("$");
    const when = get(target, ["when"]);
    return {
      key: `target ${name}`,
      icon: targetIcon(target),
      title: items(definition.targets).length > 1 ? t.namedTarget(name) : shared.target,
      detail: [
        isLocal ? topicLink(address) : `${address} `,
        when && (
          <span key="" class="muted">
            {filterSummary(when)}
          </span>
        ),
      ],
      tasks: `target/${name}/`,
      counts: (status) => {
        const counts = status.targets?.find((one) => one.name === name);
        return counts && { out: counts.written, dead: counts.dead };
      },
    };
  });
  return [source, ...steps, ...targets];
}

export function Pipeline({ flow, rate }: { flow: Flow; rate: ReturnType<typeof useRates<Flow>> }) {
  const counts = (part: Part) => (flow.status ? part.counts(flow.status) : undefined);
  const tasks = (part: Part) =>
    flow.status?.tasks?.filter((task) => part.tasks && task.name.startsWith(part.tasks)) ?? [];
  const wait = (part: Part) => {
    const ms = Math.max(0, ...tasks(part).map((task) => task.lagSeconds * 1000));
    const reason = tasks(part).find((task) => task.waiting)?.waiting;
    return reason ? (
      <Badge tone="bad" title={translated(reason)}>
        {ms ? format.duration(ms) : t.states.waiting}
      </Badge>
    ) : ms ? (
      format.duration(ms)
    ) : (
      format.UNKNOWN
    );
  };
  // The queues of a target also hold the events of other targets, so they count only while the target lags.
  const backlog = (part: Part) => {
    const counts = tasks(part).map((task) => (part.key === "source" || task.lagSeconds > 0 ? backlogOf(task) : 0));
    const isKnown = counts.length > 0 && !counts.includes(undefined);
    return isKnown ? counts.reduce((sum = 0, count = 0) => sum + count) : undefined;
  };
  const dead = (part: Part) => {
    const count = counts(part)?.dead;
    return count ? (
      <a href={href(["flows", flow.name, "dead-letters"])}>
        <Badge tone="bad">{format.count(count)}</Badge>
      </a>
    ) : (
      format.count(count)
    );
  };
  const columns: Column<Part>[] = [
    {
      title: t.part,
      cell: ({ icon: Icon, title }) => (
        <span class="row">
          <Icon class="icon muted" aria-hidden="true" />
          {title}
        </span>
      ),
    },
    { title: shared.definition, class: "mono fill", optional: true, cell: (part) => part.detail },
    {
      title: t.rate,
      number: true,
      cell: (part) => format.rate(rate(({ status }) => (status ? part.counts(status)?.out : undefined))),
    },
    { title: t.in, number: true, optional: true, cell: (part) => format.count(counts(part)?.in) },
    { title: t.out, number: true, cell: (part) => format.count(counts(part)?.out) },
    { title: t.errors, number: true, cell: dead },
    { title: shared.backlog, number: true, optional: true, cell: (part) => format.count(backlog(part)) },
    { title: t.wait, number: true, optional: true, cell: wait },
  ];
  return (
    <Card class="roomy" title={t.stepsTitle} note={t.stepsNote}>
      <Table label={t.stepsTitle} columns={columns} rows={partsOf(flow)} rowKey={(part) => part.key} live />
    </Card>
  );
}
