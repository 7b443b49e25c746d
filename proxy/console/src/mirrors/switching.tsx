// The dialogs that start a promotion or a failover, and that restart a mirror afterwards.

import { useState } from "preact/hooks";
import { ActionDialog, Checkbox, Field, ferromq, format, go, Notice, post, Select, toast } from "../kit";
import { reportText } from "../texts/reports";
import type { DialogProps } from "./dialogs";
import { hasLag, type Mirror, mirrorHref, type Status } from "./model";
import { Effects, Sentences, Warnings } from "./parts";
import { t } from "./texts";

const TIMEOUT_MINUTES = ["1", "5", "15", "60"];

export function PromoteDialog({ mirror: { name, definition }, onClose }: DialogProps) {
  const [minutes, setMinutes] = useState("5");
  const [force, setForce] = useState(false);
  const promote = (dryRun?: boolean, signal?: AbortSignal) =>
    post("/v1/mirrors/{mirror}/promote", {
      path: { mirror: name },
      query: { timeoutSeconds: Number(minutes) * 60, force, dryRun },
      signal,
    });
  const options = TIMEOUT_MINUTES.map((one) => [one, format.duration(Number(one) * 60_000)] as const);
  return (
    <ActionDialog
      title={t.promoteTitle(name)}
      action={t.promote}
      danger
      dryRun={{ key: force, load: (signal) => promote(true, signal), show: (now) => <Obstacles mirror={now} /> }}
      run={() => promote()}
      command={ferromq(force ? "mirror promote --ignore-clients" : "mirror promote", [name], {
        timeout: `${minutes}m`,
      })}
      onDone={() => go(mirrorHref(name, "report"))}
      onClose={onClose}
    >
      <p>{t.promoteNote(definition.from.site, definition.to.site)}</p>
      <Effects effects={t.promoteEffects} />
      <Field label={t.timeout} hint={t.timeoutHint}>
        <Select value={minutes} options={options} onChange={setMinutes} />
      </Field>
      <Checkbox label={t.force} value={force} onChange={setForce} />
      {force && <Notice tone="warn">{t.forceNote}</Notice>}
    </ActionDialog>
  );
}

/** What a promotion would have to wait for. */
function Obstacles({ mirror: { status } }: { mirror: Mirror }) {
  if (!status) return <p>{t.noStatus}</p>;
  const { blockers = [] } = status.switch ?? {};
  const summary = `${blockers.length > 0 ? "" : t.nothingBlocks} ${t.willSchedule(status.held.messages)}`.trim();
  return (
    <div class="stack">
      {summary && <p>{summary}</p>}
      {blockers.length > 0 && (
        <div>
          <p class="bad">{t.wouldWait}</p>
          <Sentences texts={blockers} />
        </div>
      )}
      <Warnings texts={switchWarnings(status).filter((text) => !blockers.some((it) => it.includes(text)))} />
    </div>
  );
}

/** The warnings that `ferromq mirror promote --dry-run` and `failover --dry-run` print. */
function switchWarnings({ problems, groups = [], followers = [], switch: report }: Status): string[] {
  const noted = (name: string, note: string | null | undefined) => (note ? [`${name}: ${reportText(note)}`] : []);
  return [
    ...problems.map(({ message }) => message),
    ...groups
      .toSorted((a, b) => Number(a.state === "synchronized") - Number(b.state === "synchronized"))
      .flatMap(({ group, note }) => noted(t.ofGroup(group), note)),
    ...followers.flatMap(({ name, note }) => noted(`“${name}”`, note)),
    ...(report?.warnings ?? []),
  ];
}

export function FailoverDialog({ mirror: { name, definition }, onClose }: DialogProps) {
  const failover = (dryRun?: boolean, signal?: AbortSignal) =>
    post("/v1/mirrors/{mirror}/failover", { path: { mirror: name }, query: { dryRun }, signal });
  return (
    <ActionDialog
      title={t.failoverTitle(name)}
      action={t.failover}
      confirmName={name}
      dryRun={{ key: name, load: (signal) => failover(true, signal), show: (now) => <Losses mirror={now} /> }}
      run={() => failover()}
      command={ferromq("mirror failover", [name])}
      onDone={() => go(mirrorHref(name, "report"))}
      onClose={onClose}
    >
      <p>{t.failoverNote(definition.from.site, definition.to.site)}</p>
      <Effects effects={t.failoverEffects} />
    </ActionDialog>
  );
}

/** What a failover would leave at the source. */
function Losses({ mirror: { status } }: { mirror: Mirror }) {
  if (!status) return <p>{t.noStatus}</p>;
  const { lagMessages, isLagCurrent, sourceSeenMs } = status;
  return (
    <div class="stack">
      <p>
        {hasLag(status) && t.leavesBehind(lagMessages)}{" "}
        {!isLagCurrent && (sourceSeenMs == null ? t.seenNever : t.seenLast(format.dateTime(sourceSeenMs)))}{" "}
        {t.willSchedule(status.held.messages)}
      </p>
      {isLagCurrent && <Notice tone="warn">{t.sourceAnswers}</Notice>}
      <Warnings texts={switchWarnings(status)} />
    </div>
  );
}

export function RestartDialog({ mirror: { name, definition }, onClose }: DialogProps) {
  const { from, to } = definition;
  const restart = (dryRun?: boolean, signal?: AbortSignal) =>
    post("/v1/mirrors/{mirror}/restart", { path: { mirror: name }, query: { dryRun }, signal });
  const show = ({ status }: Mirror) => {
    if (!status) return <p>{t.noStatus}</p>;
    const warnings = status.problems.map(({ message }) => message);
    return warnings.length > 0 ? <Warnings texts={warnings} /> : <p>{t.noProblems}</p>;
  };
  const done = () => {
    toast(t.mirrorResumed(name));
    go(mirrorHref(name));
  };
  return (
    <ActionDialog
      title={t.restartTitle(name)}
      action={t.restart}
      danger
      dryRun={{ key: name, load: (signal) => restart(true, signal), show }}
      run={() => restart()}
      command={ferromq("mirror restart", [name])}
      onDone={done}
      onClose={onClose}
    >
      <p>{t.restartNote(from.site)}</p>
      <Effects effects={t.restartEffects(from.site, to.site)} />
    </ActionDialog>
  );
}
