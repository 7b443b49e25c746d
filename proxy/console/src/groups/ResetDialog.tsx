// Moves the offsets of a group after a dry run, and offers to undo the move.
import { Undo2, X } from "lucide-preact";
import { useState } from "preact/hooks";
import {
  ActionDialog,
  Button,
  Combo,
  curl,
  Field,
  ferromq,
  format,
  Notice,
  post,
  type Schema,
  Segments,
  Select,
  shownName,
  Table,
  TextInput,
  toast,
} from "../kit";
import { localTime } from "../messages/PeriodMenu";
import { count, Name } from "./cells";
import { forgetReset, latestReset, rememberReset } from "./resets";
import { t } from "./texts";

const ROUTE = "/v1/groups/{group}/reset";
const QUEUES_SHOWN = 200;
const AGES = [300_000, 3_600_000, 21_600_000, 86_400_000];

type Body = Schema<"ResetBody">;
type Move = Schema<"OffsetMove">;

/** The properties of a dialog that previews a reset, makes it, and remembers how to undo it. */
function resetting(group: string, body: Body | null) {
  const request = { path: { group }, body: body ?? undefined };
  return {
    danger: true,
    needs: body ? (["Update", `Topic:${body.topic}`] as const) : undefined,
    dryRun: {
      key: body,
      load: (signal: AbortSignal) => post(ROUTE, { ...request, query: { dryRun: true }, signal }),
      show: Effect,
    },
    run: () => post(ROUTE, request),
    onDone: (move: Move) => {
      rememberReset(move);
      toast(t.moved(shownName(group), move.skipped, move.repeated));
    },
  };
}

/** The command line moves one queue at a time, so more queues than this are shown as one request. */
const COMMANDS_MAX = 4;

function offsetsCommand(group: string, topic: string, offsets: Schema<"QueueOffset">[]): string {
  if (offsets.length > COMMANDS_MAX) return curl("POST", ROUTE, { path: { group }, body: { topic, offsets } });
  return offsets
    .map(({ broker, queue, offset }) => ferromq("group reset", [group], { topic, broker, queue, offset }))
    .join("\n");
}

/** Offers to undo the latest reset of a group that was made in this browser. */
export function UndoNotice({ group }: { group: string }) {
  const [undoing, setUndoing] = useState(false);
  const reset = latestReset(group);
  if (!reset) return null;
  const { topic, undo: offsets } = reset;
  const actions = (
    <>
      <Button compact icon={Undo2} needs={["Update", `Group:${group}`]} onClick={() => setUndoing(true)}>
        {t.undo}
      </Button>
      <Button compact kind="quiet" icon={X} label={t.keepReset} onClick={() => forgetReset(group)} />
    </>
  );
  const done = () => {
    forgetReset(group);
    toast(t.undone(shownName(group)));
  };
  return (
    <>
      <Notice action={actions}>
        {t.wasReset(shownName(topic), format.time(reset.atMs), reset.skipped, reset.repeated)}
      </Notice>
      {undoing && (
        <ActionDialog
          {...resetting(group, { topic, offsets })}
          title={t.undoTitle(shownName(group))}
          action={t.undo}
          command={offsetsCommand(group, topic, offsets)}
          onDone={done}
          onClose={() => setUndoing(false)}
        >
          <p>{t.undoText}</p>
        </ActionDialog>
      )}
    </>
  );
}

export function ResetDialog({ group, onClose }: { group: Schema<"GroupDetail">; onClose: () => void }) {
  const [topics] = useState(() =>
    group.subscriptions.filter((it) => !it.retry && it.topic !== "*").map((it) => it.topic),
  );
  const [typed, setTyped] = useState(topics.find((it) => it === group.cause?.topic) ?? topics[0] ?? "");
  const [to, setTo] = useState<"time" | "start" | "end" | "offset">("time");
  const [time, setTime] = useState(localTime(Date.now() - 3_600_000));
  const [place, setPlace] = useState("");
  const [offset, setOffset] = useState("");
  const topic = typed.trim();
  const queues = group.queueList.filter((it) => it.topic === topic && !it.liteTopic);
  const label = (it: { broker: string; queue: number }) => `${it.broker} / ${it.queue}`;
  const queue = queues.find((it) => label(it) === place) ?? queues[0];
  const timeMs = Date.parse(time);
  const digits = offset.replace(/[\s,]/g, "");
  const targets = {
    start: { to: "start" as const },
    end: { to: "end" as const },
    time: timeMs >= 0 && { timeMs },
    offset: queue &&
      /^\d+$/.test(digits) && { offsets: [{ broker: queue.broker, queue: queue.queue, offset: Number(digits) }] },
  };
  const target = targets[to];
  const body = topic && target ? { topic, ...target } : null;
  const command = () =>
    to === "offset" && targets.offset
      ? offsetsCommand(group.name, topic, targets.offset.offsets)
      : ferromq("group reset", [group.name], {
          topic,
          to: to === "time" ? new Date(timeMs).toISOString().replace(".000", "") : to,
        });
  const choices = (["time", "start", "end", "offset"] as const).filter((it) => it !== "offset" || queue);
  return (
    <ActionDialog
      {...resetting(group.name, body)}
      title={t.resetTitle(shownName(group.name))}
      action={t.resetAction}
      command={body ? command() : undefined}
      onClose={onClose}
    >
      <Field label={t.topic}>
        {topics.length > 0 && !group.subscriptions.some((it) => it.topic === "*") ? (
          <Select options={topics.map((name) => [name, shownName(name)])} value={typed} onChange={setTyped} />
        ) : (
          <Combo required suggestions={topics} value={typed} onChange={setTyped} />
        )}
      </Field>
      <div class="field">
        <Segments label={t.resetTo} value={to} options={choices.map((it) => [it, t.targets[it]])} onChange={setTo} />
        <p class="muted small">{t.targetHints[to]}</p>
      </div>
      {to === "time" && (
        <div class="field">
          <Field label={t.timeIn(format.zone(timeMs || undefined))}>
            <TextInput type="datetime-local" required value={time} onChange={setTime} />
          </Field>
          <div class="row wrap ages">
            {AGES.map((ms) => (
              <Button key={ms} kind="link" compact onClick={() => setTime(localTime(Date.now() - ms))}>
                {format.relative(Date.now() - ms)}
              </Button>
            ))}
          </div>
        </div>
      )}
      {to === "offset" && queue && (
        <div class="fields">
          <Field label={t.queue}>
            <Select options={queues.map((it) => [label(it), label(it)])} value={label(queue)} onChange={setPlace} />
          </Field>
          <Field label={t.offset} hint={t.offsetRange(queue.start, queue.end, queue.consumed)}>
            <TextInput mono required value={offset} onChange={setOffset} />
          </Field>
        </div>
      )}
    </ActionDialog>
  );
}

/** Moves the group past the message that blocks one queue. */
export function SkipDialog(props: { group: string; message: Schema<"UnackedMessage">; onClose: () => void }) {
  const { topic, broker, queue, offset, keys, id } = props.message;
  const body = { topic, offsets: [{ broker, queue, offset: offset + 1 }] };
  const reset = resetting(props.group, body);
  // The offset is absolute, so it would move a group back that has consumed the message in the meantime.
  const isPast = ({ queues }: Move) => queues.some(({ before, start }) => (before ?? start) > offset);
  const show = (move: Move) => (isPast(move) ? <p>{t.alreadyPast}</p> : <Effect {...move} />);
  return (
    <ActionDialog
      {...reset}
      dryRun={{ ...reset.dryRun, show, refuses: isPast }}
      title={t.skipTitle(keys || id || format.count(offset))}
      action={t.skipAction}
      command={offsetsCommand(props.group, topic, body.offsets)}
      onClose={props.onClose}
    >
      <p>{t.skipText(shownName(props.group))}</p>
    </ActionDialog>
  );
}

function Effect({ skipped, repeated, changedQueues, queues }: Move) {
  const changed = queues.filter((it) => it.before !== it.after);
  const sign = (step: number) => (step > 0 ? "+" : "") + format.count(step);
  return (
    <>
      <p>
        <b>{t.effect(skipped, repeated, changedQueues)}</b>
      </p>
      {changed.length > 0 && (
        <details class="moves">
          <summary class="muted small">
            {changed.length > QUEUES_SHOWN ? t.firstQueues(QUEUES_SHOWN) : t.eachQueue}
          </summary>
          <Table<Schema<"QueueMove">>
            label={t.eachQueue}
            rows={changed.slice(0, QUEUES_SHOWN)}
            rowKey={(it) => `${it.broker} ${it.queue}`}
            columns={[
              { title: t.queue, cell: (it) => <Name>{`${it.broker} / ${it.queue}`}</Name> },
              { title: t.now, number: true, cell: (it) => count(it.before) },
              { title: t.afterwards, number: true, cell: (it) => count(it.after) },
              { title: t.change, number: true, cell: (it) => sign(it.after - (it.before ?? it.start)) },
            ]}
          />
        </details>
      )}
    </>
  );
}
