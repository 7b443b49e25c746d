// The first tab of a group: the cause of its lag, its figures and plots, and its subscriptions.
import { Layers } from "lucide-preact";
import {
  Badge,
  Button,
  Card,
  Empty,
  Figures,
  format,
  HistoryPlot,
  href,
  Notice,
  PeriodPicker,
  type Schema,
  shownName,
  Table,
} from "../kit";
import { Cause } from "./Cause";
import { count, Name, wait } from "./cells";
import { filter, lag, State, TONES } from "./columns";
import { ownerOf } from "./owner";
import { receiveCommand } from "./settings";
import { t } from "./texts";

type Props = { group: Schema<"GroupDetail"> };

/** The page warns when retention may delete an unread message within this time. */
const EXPIRY_WARNING_MS = 6 * 3_600_000;

export function Overview({ group }: Props) {
  const { name, expiresInMs, deadLetters, lastDeadLetterMs } = group;
  const select = { group: name };
  const behind = TONES[group.state] !== undefined || group.paused;
  const dead = (
    <Button compact href={href(["dead-letters"], { kind: "group", name })}>
      {t.openDeadLetters}
    </Button>
  );
  if (group.subscriptions.length === 0 && !group.cause && !deadLetters && group.state !== "broadcasting")
    return <Subscriptions group={group} />;
  return (
    <>
      {group.cause && !ownerOf(group.name) && <Cause group={group} cause={group.cause} />}
      {group.deletedUnread > 0 && <Notice tone="bad">{t.deletedUnread(group.deletedUnread)}</Notice>}
      {behind && expiresInMs != null && expiresInMs < EXPIRY_WARNING_MS && (
        <Notice tone="bad">{expiresInMs > 0 ? t.expires(format.duration(expiresInMs)) : t.expired}</Notice>
      )}
      {group.subscriptionsDiffer && group.cause?.code !== "subscriptionsDiffer" && (
        <Notice
          tone="warn"
          action={
            <Button compact href={href(["groups", name, "members"])}>
              {t.compareMembers}
            </Button>
          }
        >
          {t.differText}
        </Notice>
      )}
      {group.state === "broadcasting" && <Notice>{t.broadcasting}</Notice>}
      {group.settings.model === "broadcasting" && (
        <Notice
          action={
            <Button compact href={href(["groups", name, "instances"])}>
              {t.showInstances}
            </Button>
          }
        >
          {t.lagOfSlowest}
        </Notice>
      )}
      {!!deadLetters && (
        <Notice action={dead}>{t.hadDeadLetters(deadLetters, format.relative(lastDeadLetterMs))}</Notice>
      )}
      <KeyFigures group={group} />
      <div class="row wrap">
        <PeriodPicker />
      </div>
      <div class="thirds">
        <HistoryPlot
          title={t.lag}
          note={t.messages}
          select={select}
          height={160}
          series={[{ metric: "lag", label: t.lag, color: "p4" }]}
        />
        <HistoryPlot
          title={t.wait}
          note={t.ofOldest}
          select={select}
          height={160}
          series={[{ metric: "waitMs", label: t.wait, color: "p3" }]}
        />
        <HistoryPlot
          title={t.delivered}
          note={t.perSecond}
          select={select}
          height={160}
          series={[{ metric: "messagesOut", label: t.delivered, color: "p2" }]}
        />
      </div>
      <Subscriptions group={group} />
    </>
  );
}

function KeyFigures({ group }: Props) {
  const { state, lag, offsetLag, waitMs, catchUpMs, rateIn, rateOut, inFlight, retrying } = group;
  const tone = TONES[state];
  const withLag = state === "keepsUp" ? t.onlyRecent : t.notShrinking;
  const pace = catchUpMs != null ? t.atCurrentRates : lag != null && (lag > 0 ? withLag : t.noBacklog);
  return (
    <Figures
      figures={[
        {
          label: t.lag,
          value: format.count(lag),
          note: group.lagEstimated
            ? t.estimate
            : offsetLag != null && offsetLag !== lag
              ? t.byOffsets(offsetLag)
              : t.unacknowledged,
        },
        {
          label: t.wait,
          value: format.duration(waitMs),
          tone: tone === "bad" ? tone : undefined,
          note: waitMs ? t.ofOldest : lag === 0 && t.noWait,
        },
        { label: t.timeToCatchUp, value: format.duration(catchUpMs), note: pace },
        { label: t.delivered, value: format.rate(rateOut), note: rateIn != null && t.arriving(format.rate(rateIn)) },
        {
          label: t.inFlight,
          value: format.count(inFlight),
          note: retrying > 0 ? t.retryingCount(retrying) : t.awaitingAck,
          href: href(["groups", group.name, "in-flight"]),
        },
      ]}
    />
  );
}

function Subscriptions({ group }: Props) {
  const rows = group.subscriptions.filter((it) => !it.retry || it.lag || it.inFlight);
  return (
    <Card title={t.subscriptions}>
      {rows.length === 0 ? (
        <Empty icon={Layers} command={receiveCommand(group.name)}>
          {t.noSubscriptions}
        </Empty>
      ) : (
        <Table<Schema<"SubscriptionRow">>
          label={t.subscriptions}
          rows={rows}
          rowKey={(it) => it.topic}
          rowHref={(it) => (it.topic === "*" ? undefined : href(["topics", it.topic]))}
          columns={[
            { title: t.topic, cell: (it) => (it.topic === "*" ? t.otherTopics : <Name>{shownName(it.topic)}</Name>) },
            { title: t.filter, class: "muted topics", optional: true, cell: (it) => filter(it.filter) },
            {
              title: t.mode,
              class: "muted",
              optional: true,
              cell: (it) => (it.retry ? t.modes.retry : it.pops ? t.modes.pop : t.modes.pull),
            },
            { title: t.rate, number: true, optional: true, cell: (it) => count(it.rateOut, format.rate) },
            { title: t.lag, number: true, cell: lag },
            { title: t.wait, number: true, cell: (it) => wait(it.waitMs) },
            {
              title: t.state,
              cell: (it) =>
                it.unreadable && !group.paused ? (
                  <Badge tone="bad">{t.unreadable}</Badge>
                ) : (
                  <State group={group.name} of={it} />
                ),
            },
          ]}
        />
      )}
    </Card>
  );
}
