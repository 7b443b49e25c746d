// Explains why a group lags, and shows the message that blocks its queue.
import { CircleAlert, CirclePause, SkipForward, TriangleAlert } from "lucide-preact";
import { useState } from "preact/hooks";
import { visible } from "../body/BodyViewer";
import { AbortButton } from "../delayed/AbortButton";
import {
  Badge,
  Button,
  Command,
  can,
  classes,
  format,
  href,
  hrefWith,
  type Schema,
  shownName,
  useGet,
  useNow,
} from "../kit";
import { bodyLine, position } from "../messages/message";
import { TONES } from "./columns";
import { RejectDialog } from "./RejectDialog";
import { SkipDialog } from "./ResetDialog";
import { enableCommand } from "./settings";
import { t } from "./texts";

type Code = Schema<"CauseCode">;
type Head = Schema<"UnackedMessage">;

/** With these causes, the page shows the oldest message of the queue. */
const ABOUT_MESSAGE: Code[] = ["failingMessage", "unacknowledgedMessage", "retries"];

const TAB: Partial<Record<Code, "members" | "queues" | "in-flight">> = {
  subscriptionsDiffer: "members",
  notReceiving: "members",
  unevenQueues: "queues",
  slowConsumers: "members",
  retries: "in-flight",
  inFlight: "queues",
  offsetsReset: "members",
};

export function Cause({ group, cause }: { group: Schema<"GroupDetail">; cause: Schema<"LagCause"> }) {
  const [skipping, setSkipping] = useState<Head>();
  const { code, queue } = cause;
  const topic = cause.topic ?? queue?.topic ?? "";
  const figures = group.subscriptions.find((it) => it.topic === topic) ?? group;
  const head = ABOUT_MESSAGE.includes(code) ? queue?.head : undefined;
  const tone = code === "paused" || code === "offsetsReset" ? "muted" : (TONES[group.state] ?? "warn");
  const Icon = code === "paused" ? CirclePause : tone === "bad" ? CircleAlert : TriangleAlert;
  const holding = code === "openTransaction" ? (group.transactions ?? []) : [];
  const transaction = holding.find(({ overdue, topics }) => overdue && topics.includes(topic));
  const [title, text] = t.causes[code]({
    topic: shownName(topic),
    transaction: transaction?.id ?? "",
    open: format.duration(transaction && Date.now() - transaction.beginMs),
    queue: queue ? t.queueName(queue.queue, shownName(queue.topic), queue.broker) : t.someQueue,
    queueLag: queue?.lag ?? 0,
    lag: figures.lag ?? 0,
    blocks: cause.blocks,
    isShareGroup: group.kafkaType === "share",
    attempts: head?.attempts ?? 0,
    retries: group.settings.retries,
    stuck: queue?.stuckMs == null ? "" : format.duration(queue.stuckMs),
    held: format.duration(queue?.heldMs),
    sinceReset: format.duration(cause.sinceResetMs),
    client: queue?.client ?? "",
    rateIn: format.rate(figures.rateIn),
    rateOut: format.rate(figures.rateOut),
  });
  const tab = TAB[code];
  // An offset cannot skip a message of a lite topic.
  const skippable = head && cause.blocks && !queue?.liteTopic;
  // In a group that pops, a reset would also repeat the later messages of other message groups.
  const Dialog = skipping?.attempts == null ? SkipDialog : RejectDialog;
  return (
    <section class={classes("card cause", tone)} aria-label={t.why}>
      <Icon class="icon" aria-hidden="true" />
      <div class="cause-text">
        <h2>{title}</h2>
        <p class="muted">{text}</p>
      </div>
      <div class="row wrap">
        {tab && <Button href={href(["groups", group.name, tab])}>{t.openTab[tab]}</Button>}
        {code === "unreadable" && topic && (
          <Button href={href(["topics", topic, "settings"])}>{t.openTopicSettings}</Button>
        )}
        {transaction?.state === "Ongoing" && (
          <AbortButton id={transaction.id} beginMs={transaction.beginMs} topic={topic} />
        )}
        {skippable && (
          <Button
            icon={SkipForward}
            needs={["Update", `Group:${group.name}`]}
            disabled={group.system && t.reserved}
            onClick={() => setSkipping(head)}
          >
            {t.skip}
          </Button>
        )}
      </div>
      {head && <Blocker head={head} />}
      {code === "paused" && <Command bare text={enableCommand(group.name, true)} />}
      {skipping && <Dialog group={group.name} message={skipping} onClose={() => setSkipping(undefined)} />}
    </section>
  );
}

function Blocker({ head }: { head: Head }) {
  const { topic, keys, tag, attempts, visibleMs, storedMs } = head;
  const id = position(head);
  const request = can(["Get", `Topic:${topic}`]) ? { path: { topic, id } } : null;
  const message = useGet("/v1/topics/{topic}/messages/{id}", request, { refreshMs: 0 }).data;
  const now = useNow();
  const facts = [
    t.atOffset(format.count(head.offset)),
    storedMs != null && t.storedAgo(format.relative(storedMs)),
    visibleMs != null && visibleMs > now && t.nextAttempt(format.relative(visibleMs)),
  ];
  return (
    <a class="blocker" href={hrefWith({ topic, message: id })}>
      <span class="row wrap">
        <b class="mono clip">{visible(keys || head.id || id)}</b>
        {tag && (
          <Badge>
            <span translate={false}>{tag}</span>
          </Badge>
        )}
        {!!attempts && <Badge tone={attempts > 1 ? "bad" : undefined}>{t.attemptCount(attempts)}</Badge>}
        <span class="muted small">{facts.filter(Boolean).join(" · ")}</span>
        <span class="end open">{t.openMessage}</span>
      </span>
      {message && <code class="muted clip">{visible(bodyLine(message))}</code>}
    </a>
  );
}
