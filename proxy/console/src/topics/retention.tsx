// Shows and changes the retention of a topic.
import { useState } from "preact/hooks";
import { DURATION } from "../groups/settings";
import {
  ActionDialog,
  ApiError,
  Button,
  Dialog,
  Field,
  ferromq,
  format,
  Loaded,
  Notice,
  put,
  type Schema,
  Select,
  TextInput,
  toast,
  useGet,
  versionOf,
} from "../kit";
import { useHazards } from "./hazards";
import { t } from "./texts";

type Topic = Schema<"TopicDetail">;
type Retention = Schema<"TopicRetention">;
type Units = readonly (readonly [name: string, factor: number])[];

/** The attributes that the fields of the retention stand for. */
export const RETENTION_ATTRIBUTES = ["retention.ms", "retention.bytes", "retention.unlimited", "reserve.time"];

const MODES = ["default", "limited", "unlimited"] as const;
const TIME_UNITS: Units = [
  ["d", 86_400_000],
  ["h", 3_600_000],
  ["m", 60_000],
  ["s", 1000],
  ["ms", 1],
];
const SIZE_UNITS: Units = [
  ["TiB", 2 ** 40],
  ["TB", 1e12],
  ["GiB", 2 ** 30],
  ["GB", 1e9],
  ["MiB", 2 ** 20],
  ["MB", 1e6],
  ["KiB", 2 ** 10],
  ["KB", 1e3],
  ["B", 1],
];
const SIZE = /^(?=.*[1-9])\d+(\.\d+)? ?([kmgt]i?)?b?$/i;

/** The values of the fields. An empty size is unlimited. */
export interface Limits {
  mode: (typeof MODES)[number];
  time: string;
  size: string;
}

/** A value in the largest unit that divides it, so that the server reads the same value again. */
function exact(value: number | null | undefined, units: Units): string {
  if (value == null) return "";
  const [name, factor] = units.find(([, factor]) => value % factor === 0) ?? ["", 1];
  return `${value / factor}${name}`;
}

export const exactTime = (ms: number | null | undefined) => exact(ms, TIME_UNITS);

export function limitsOf(retention: Retention | null | undefined): Limits {
  if (!retention) return { mode: "default", time: "", size: "" };

  const size = exact(retention.bytes, SIZE_UNITS);
  if (retention.defaultTime) return { mode: "default", time: "", size };
  return { mode: retention.timeMs == null ? "unlimited" : "limited", time: exactTime(retention.timeMs), size };
}

const timeOf = ({ mode, time }: Limits) => (mode === "limited" ? time.trim() : mode);
const sizeOf = ({ size }: Limits) => size.trim() || "unlimited";

/** The changed limits as fields of a request and as flags of a command, and the reasons why they are invalid. */
export function changeOf(before: Limits, after: Limits) {
  const retention = timeOf(after) === timeOf(before) ? undefined : timeOf(after);
  const retentionBytes = sizeOf(after) === sizeOf(before) ? undefined : sizeOf(after);

  const timeProblem = retention !== undefined && after.mode === "limited" && !DURATION.test(retention) && t.timeProblem;
  const sizeProblem =
    retentionBytes !== undefined && retentionBytes !== "unlimited" && !SIZE.test(retentionBytes) && t.sizeProblem;
  return {
    body: { retention, retentionBytes },
    flags: { retention, "retention-bytes": retentionBytes },
    isEmpty: retention === undefined && retentionBytes === undefined,
    timeProblem,
    sizeProblem,
    problem: timeProblem || sizeProblem,
  };
}

export function RetentionFields(props: { before: Limits; value: Limits; onChange: (value: Limits) => void }) {
  const { value, onChange } = props;
  const { timeProblem, sizeProblem } = changeOf(props.before, value);
  return (
    <>
      <div class="fields">
        <Field label={t.retention} hint={t.retentionHints[value.mode]}>
          <Select
            options={MODES.map((mode) => [mode, t.retentionModes[mode]])}
            value={value.mode}
            onChange={(mode) => onChange({ ...value, mode })}
          />
        </Field>
        {value.mode === "limited" && (
          <Field label={t.keepFor} hint={t.keepForHint} error={value.time !== "" && timeProblem}>
            <TextInput mono placeholder="7d" value={value.time} onChange={(time) => onChange({ ...value, time })} />
          </Field>
        )}
      </div>
      <Field label={t.sizeLimit} hint={t.sizeLimitHint} error={sizeProblem}>
        <TextInput
          mono
          placeholder={t.retentionModes.unlimited}
          value={value.size}
          onChange={(size) => onChange({ ...value, size })}
        />
      </Field>
    </>
  );
}

/** Changes only the retention. It begins with a stored time that is not in effect yet, if the topic has one. */
export function RetentionDialog(props: {
  name: string;
  title: string;
  /** It is absent if the change creates the topic. */
  topic: Topic | undefined;
  onClose: () => void;
}) {
  const [{ before, first }] = useState(() => {
    const current = limitsOf(props.topic?.retention);
    const stored = exact(props.topic?.retention?.unappliedMs, TIME_UNITS);
    if (!stored) return { before: current, first: current };

    // No choice equals this one, so the default is sent too, and discards the stored time.
    const undecided: Limits = { ...current, mode: "limited", time: "undecided" };
    return { before: undecided, first: { ...undecided, time: stored } };
  });
  const [limits, setLimits] = useState(first);
  const { body, flags, isEmpty, problem } = changeOf(before, limits);
  const hazards = useHazards(body);

  const path = { topic: props.name };
  const key = isEmpty || problem ? null : body;
  const load = async (signal: AbortSignal) => ({
    plan: await put("/v1/topics/{topic}", { path, query: { dryRun: true }, body, signal }),
  });
  const show = (preview: Awaited<ReturnType<typeof load>>) => (
    <div class="stack">
      <p>{t.changesOn(format.list(preview.plan.brokers))}</p>
      {hazards.show(preview)}
    </div>
  );
  return (
    <ActionDialog
      title={props.title}
      action={t.save}
      command={key ? ferromq("topic update", [props.name], flags) : undefined}
      danger={hazards.force}
      disabled={problem}
      basis={versionOf(props.topic)}
      dryRun={{ key, load, show, refuses: hazards.refuses }}
      run={() => put("/v1/topics/{topic}", { path, body: { ...body, force: hazards.force } })}
      onDone={() => toast(t.retentionSaved)}
      onClose={props.onClose}
    >
      <RetentionFields before={before} value={limits} onChange={setLimits} />
    </ActionDialog>
  );
}

/** A group's dead-letter topic may not exist yet. The change then creates it. */
export function DeadLetterRetention({ group, onClose }: { group: string; onClose: () => void }) {
  const name = `%DLQ%${group}`;
  const query = useGet("/v1/topics/{topic}", { path: { topic: name } }, { refreshMs: 0 });
  const isMissing = query.error instanceof ApiError && query.error.status === 404;

  if (query.data || isMissing) {
    return <RetentionDialog name={name} title={t.deadRetention} topic={query.data} onClose={onClose} />;
  }
  return (
    <Dialog title={t.deadRetention} onClose={onClose}>
      <Loaded query={query}>{() => null}</Loaded>
    </Dialog>
  );
}

/** The retention in a few words, or nothing if it is unknown. */
export function retentionSummary({ retention }: Topic): string | false {
  if (!retention) return false;

  const time = retention.timeMs == null ? t.keptAlways : t.keptFor(format.duration(retention.timeMs));
  return retention.bytes == null ? time : t.keptUpTo(time, format.bytes(retention.bytes));
}

export const timeText = ({ timeMs }: Retention) =>
  timeMs == null ? t.retentionModes.unlimited : format.duration(timeMs);

export function RetentionFact({ topic: { retention, tiered } }: { topic: Topic }) {
  const ofBroker = tiered ? t.tieredRetention : t.retentionSource;
  const promise = retention && (retention.promised ? t.promised : !tiered && t.notPromised);
  const notes = [retention?.defaultTime && ofBroker, promise].filter(Boolean);
  return (
    <>
      {retention ? timeText(retention) : format.UNKNOWN}{" "}
      {notes.length > 0 && <span class="muted">· {notes.join(" ")}</span>}
    </>
  );
}

/** Points out a stored time that deletes nothing until an operator agrees to it. */
export function UnappliedNotice({ topic, onReview }: { topic: Topic; onReview: () => void }) {
  const { unappliedMs, timeMs } = topic.retention ?? {};
  // A topic of the type LITE cannot have a shorter time than its broker.
  if (unappliedMs == null || topic.kind === "lite") return null;

  const review = (
    <Button compact needs={["Update", `Topic:${topic.name}`]} onClick={onReview}>
      {t.reviewRetention}
    </Button>
  );
  return (
    <Notice tone="warn" action={review}>
      {t.unapplied(format.duration(unappliedMs), format.duration(timeMs))}
    </Notice>
  );
}
