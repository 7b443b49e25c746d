// The state of a group, and the columns of a table of groups.
import { Badge, type Column, format, type Schema, Sparkline, shownName, type Tone } from "../kit";
import { count, Name, wait } from "./cells";
import { groupLabel, ownerOf, useOwnerPaused } from "./owner";
import { t } from "./texts";
import "./groups.css";

type Group = Schema<"GroupRow">;
type Progress = Pick<Group, "state" | "stuckQueues" | "catchUpMs" | "lag" | "lagEstimated">;

export const TONES: Partial<Record<Group["state"], Tone>> = {
  stuck: "bad",
  fallingBehind: "bad",
  noMembers: "warn",
  retrying: "warn",
  behind: "warn",
  catchingUp: "warn",
  subscriptionsDiffer: "warn",
};

export function State({ group, of, badge }: { group: string; of: Progress; badge?: boolean }) {
  const { stuckQueues, catchUpMs } = of;
  const owner = ownerOf(group);
  // The group of a rule or flow never has members.
  const state = useOwnerPaused(owner) ? "paused" : owner && of.state === "noMembers" ? "behind" : of.state;
  const catching = state === "catchingUp" && catchUpMs != null && t.catchesUp(format.duration(catchUpMs));
  const text = state === "stuck" && stuckQueues > 0 ? t.stuckIn(stuckQueues) : catching || t.states[state];
  if (badge || TONES[state] || state === "paused") return <Badge tone={TONES[state]}>{text}</Badge>;
  return <span class="muted">{text}</span>;
}

export function lag({ lag, lagEstimated }: Progress) {
  return lagEstimated && lag ? <span title={t.estimated}>≈ {format.count(lag)}</span> : count(lag);
}

/** With `topic`, the rows cover only that topic. `trend` gives the recent lag of a group. */
export function groupColumns(options: { topic?: string; trend?: (group: string) => (number | null)[] | undefined }) {
  const { topic, trend } = options;
  const columns: (Column<Group> | false | undefined)[] = [
    {
      title: t.group,
      sort: "name",
      cell: (it) => (
        <span translate={false} title={shownName(it.name)}>
          {groupLabel(it.name)}
        </span>
      ),
    },
    topic === undefined
      ? { title: t.topics, class: "muted topics", optional: true, cell: (it) => <Topics group={it} /> }
      : {
          title: t.filter,
          class: "muted topics",
          optional: true,
          cell: (it) => filter(it.subscriptions.find((row) => row.topic === topic)?.filter),
        },
    {
      title: t.members,
      sort: "members",
      number: true,
      optional: true,
      cell: (it) => count(ownerOf(it.name) ? null : it.members),
    },
    { title: t.rate, sort: "rateOut", number: true, optional: true, cell: (it) => count(it.rateOut, format.rate) },
    { title: t.inFlight, sort: "inFlight", number: true, optional: true, cell: (it) => count(it.inFlight) },
    { title: t.lag, sort: "lag", number: true, cell: lag },
    { title: t.wait, sort: "waitMs", number: true, cell: (it) => wait(it.waitMs) },
    trend && {
      title: t.lastHour,
      optional: true,
      cell: (it) => <Sparkline values={trend(it.name)} color={TONES[it.state]} />,
    },
    {
      title: t.state,
      sort: "state",
      cell: (it) => (
        <span class="row">
          <State group={it.name} of={it} />
          {it.kafkaType && <Badge>{t.kafkaTypes[it.kafkaType]}</Badge>}
          {it.system && !ownerOf(it.name) && <Badge>{t.system}</Badge>}
          {it.subscriptionsDiffer && it.state !== "subscriptionsDiffer" && <Badge tone="warn">{t.differ}</Badge>}
        </span>
      ),
    },
  ];
  return columns;
}

export const filter = (expression: string | null | undefined) => <code>{expression ?? format.UNKNOWN}</code>;

function Topics({ group }: { group: Group }) {
  const topics = group.subscriptions.filter((it) => !it.retry).map((it) => shownName(it.topic));
  return <Name>{topics.slice(0, 20).join(", ") || format.UNKNOWN}</Name>;
}
