// Delayed messages by due time, and their cancellation.

import { Clock } from "lucide-preact";
import { useState } from "preact/hooks";
import {
  ActionDialog,
  Button,
  Empty,
  Field,
  ferromq,
  format,
  get,
  MissingBrokers,
  Notice,
  param,
  post,
  type Schema,
  Segments,
  Select,
  setParams,
  shownName,
  Time,
  toast,
  useNow,
  usePagedList,
} from "../kit";
import { MessagePanel } from "../messages/MessagePanel";
import { PendingList } from "./PendingList";
import { t } from "./texts";

type Timer = Schema<"PendingTimer">;

const DUE = {
  "": [undefined, undefined],
  hour: [undefined, 3_600_000],
  day: [undefined, 86_400_000],
  later: [86_400_000, undefined],
};

function Countdown({ ms }: { ms: number }) {
  return <>{ms > useNow() ? format.relative(ms) : t.dueNow}</>;
}

export function Timers() {
  const topic = param("topic");
  const due = (Object.hasOwn(DUE, param("due")) ? param("due") : "") as keyof typeof DUE;
  const list = usePagedList(["timers", topic, due], ({ q, after, limit }, signal) => {
    const [fromMs, untilMs] = DUE[due].map((ms) => ms && Date.now() + ms);
    return get("/v1/timers", { query: { q, after, limit, topic: topic.trim(), fromMs, untilMs }, signal });
  });
  const [cancelling, setCancelling] = useState<Timer>();
  const panel = (timer: Timer, onClose: () => void) => (
    <MessagePanel key={timer.id} topic={timer.topic} id={timer.id} onClose={onClose}>
      <Notice
        action={
          <Button compact needs={["Update", `Topic:${timer.topic}`]} onClick={() => setCancelling(timer)}>
            {t.cancel}
          </Button>
        }
      >
        {t.dueAt(format.dateTime(timer.dueMs))}
      </Notice>
    </MessagePanel>
  );
  return (
    <>
      <PendingList<Timer>
        label={t.timers}
        list={list}
        rowKey={(timer) => `${timer.topic} ${timer.id} ${timer.dueMs}`}
        columns={[
          { title: t.due(format.zone()), cell: (timer) => <Time ms={timer.dueMs} /> },
          { title: t.size, number: true, optional: true, cell: (timer) => format.bytes(timer.bytes) },
          { title: t.sent, number: true, optional: true, cell: (timer) => <Time ms={timer.bornMs} relative /> },
          { title: t.delivery, number: true, cell: (timer) => <Countdown ms={timer.dueMs} /> },
        ]}
        filter={t.timerFilter}
        tools={
          <Segments
            label={t.delivery}
            value={due}
            options={Object.entries(t.dues) as [typeof due, string][]}
            onChange={(due) => setParams({ due, after: null })}
          />
        }
        empty={
          <Empty icon={Clock} command="ferromq pub reminders --delay 10m 'Your order is waiting'">
            {t.noTimers}
          </Empty>
        }
        panel={panel}
      />
      {cancelling && <CancelDialog timer={cancelling} onClose={() => setCancelling(undefined)} />}
    </>
  );
}

function CancelDialog({ timer: { topic, id, keys }, onClose }: { timer: Timer; onClose: () => void }) {
  const [key, setKey] = useState(id);
  const cancel = (dryRun?: boolean, signal?: AbortSignal) =>
    post("/v1/timers/cancel", { query: { topic, key, dryRun }, signal });
  const show = ({ cancelled, more, missing }: Schema<"TimerCancellation">) => (
    <>
      <p>{t.willCancel(cancelled, shownName(topic))}</p>
      {more && <p>{t.moreToCancel}</p>}
      <MissingBrokers missing={missing} />
    </>
  );
  return (
    <ActionDialog
      title={t.cancelTitle}
      action={t.cancel}
      danger
      dryRun={{ key, load: (signal) => cancel(true, signal), show }}
      run={() => cancel()}
      command={ferromq("message timer cancel", [key], { topic })}
      onDone={({ cancelled, more }) =>
        toast([t.cancelled(cancelled), more ? t.moreToCancel : ""].join(" "), {
          tone: cancelled && !more ? "good" : "warn",
        })
      }
      onClose={onClose}
    >
      {keys.length > 0 && (
        <Field label={t.cancelWhich}>
          <Select
            value={key}
            options={[[id, t.onlyThis], ...keys.map((key) => [key, t.allWithKey(key)] as const)]}
            onChange={setKey}
          />
        </Field>
      )}
    </ActionDialog>
  );
}
