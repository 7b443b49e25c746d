// The dialogs that check, pause, resume and delete a mirror, and that skip a gap.

import { signal as signalOf } from "@preact/signals";
import { CircleAlert, CircleCheck } from "lucide-preact";
import { useState } from "preact/hooks";
import { exact } from "../editor/exact";
import type { JsonObject, Mistake } from "../editor/json";
import { t as shared } from "../editor/texts";
import {
  ActionDialog,
  Button,
  Checkbox,
  Command,
  common,
  Dialog,
  del,
  ferromq,
  format,
  go,
  href,
  Loaded,
  Notice,
  post,
  type Schema,
  toast,
  useQuery,
  versionOf,
} from "../kit";
import { reportText } from "../texts/reports";
import { canSkip, hasEnded, type Mirror, mirrorHref, mistakeOf } from "./model";
import { Sentences, Warnings } from "./parts";
import { t } from "./texts";

export type DialogProps = { mirror: Mirror; onClose: () => void };
type Dropped = Schema<"MirrorLosses">;

/** Tests both clusters of a draft, or else of the saved mirror. */
export function CheckDialog(props: {
  name: string;
  draft?: JsonObject;
  /** Is called if the draft is not valid. */
  onMistake?: (mistake: Mistake) => void;
  onClose: () => void;
}) {
  const { name, draft, onClose } = props;
  const [round, setRound] = useState(0);
  const load = (signal: AbortSignal) =>
    exact("POST", "/v1/mirrors/{mirror}/check", { path: { mirror: name }, json: draft, signal }).catch((error) => {
      const mistake = mistakeOf(error);
      if (mistake) props.onMistake?.(mistake);
      throw error;
    });
  const query = useQuery(round, load, { refreshMs: 0 });
  const footer = (
    <>
      <Button onClick={() => setRound(round + 1)}>{t.checkAgain}</Button>
      <Button onClick={onClose}>{common.close}</Button>
    </>
  );
  return (
    <Dialog title={t.check} onClose={onClose} footer={footer}>
      <p class="muted">{t.checkNote}</p>
      <Loaded query={query} rows={3}>
        {({ checks }) => (
          <ul class="checks">
            {checks.map(({ subject, ok, message }) => {
              const Icon = ok ? CircleCheck : CircleAlert;
              return (
                <li key={`${subject} ${message}`}>
                  <Icon class={ok ? "icon good" : "icon bad"} role="img" aria-label={ok ? t.passed : t.failed} />
                  <p translate={false}>
                    <b>{format.sentence(reportText(subject))}</b>: {reportText(message)}
                  </p>
                </li>
              );
            })}
          </ul>
        )}
      </Loaded>
      {!draft && <Command text={ferromq("mirror check", [name])} />}
    </Dialog>
  );
}

export function PauseDialog({ mirror: { name }, onClose }: DialogProps) {
  return (
    <ActionDialog
      title={t.pauseTitle(name)}
      action={shared.pause}
      run={() => post("/v1/mirrors/{mirror}/pause", { path: { mirror: name } })}
      command={ferromq("mirror pause", [name])}
      onDone={() => toast(t.mirrorPaused(name))}
      onClose={onClose}
    >
      <p>{t.pauseNote}</p>
    </ActionDialog>
  );
}

/** Resuming also cancels a promotion that still waits. */
export function ResumeDialog({ mirror, onClose }: DialogProps) {
  const { name } = mirror;
  const [cancels] = useState(mirror.phase === "promoting");
  const [version] = useState(versionOf(mirror)?.tag);
  return (
    <ActionDialog
      title={cancels ? t.cancelTitle(name) : t.resumeTitle(name)}
      action={cancels ? t.cancelPromotion : shared.resume}
      run={() => post("/v1/mirrors/{mirror}/resume", { path: { mirror: name }, version })}
      command={ferromq("mirror resume", [name])}
      onDone={() => {
        toast(cancels ? t.cancelRequested : t.mirrorResumed(name));
        if (cancels) go(mirrorHref(name));
      }}
      onClose={onClose}
    >
      <p>{cancels ? t.cancelNote : t.resumeNote}</p>
    </ActionDialog>
  );
}

export function SkipGapDialog({ mirror, topic, onClose }: DialogProps & { topic: string }) {
  const { name } = mirror;
  const [all, setAll] = useState(false);
  const only = all ? undefined : topic;
  const skip = (dryRun?: boolean, signal?: AbortSignal) =>
    post("/v1/mirrors/{mirror}/skip-gap", { path: { mirror: name }, query: { topic: only, dryRun }, signal });
  const show = (now: Mirror) => {
    const found = gapsOf(now).filter((gap) => all || gap.topic === topic);
    return found.length > 0 ? <Sentences texts={found.map(({ message }) => message)} /> : t.noGap;
  };
  const topics = new Set(gapsOf(mirror).map((gap) => gap.topic)).size;
  return (
    <ActionDialog
      title={all ? t.skipAllTitle : t.skipTitle(topic)}
      action={t.skip}
      danger
      dryRun={{ key: all, load: (signal) => skip(true, signal), show }}
      run={() => skip()}
      command={ferromq("mirror skip-gap", [name], { topic: only })}
      onDone={() => toast(t.gapSkipped)}
      onClose={onClose}
    >
      <p>{t.skipNote}</p>
      {(topics > 1 || all) && <Checkbox label={t.skipAll(topics)} value={all} onChange={setAll} />}
    </ActionDialog>
  );
}

const gapsOf = ({ status }: Mirror) => status?.problems.filter(canSkip) ?? [];

/** The warnings of a deletion. They outlive the page of the mirror, which no longer exists. */
const leftovers = signalOf<{ name: string; warnings: string[] } | undefined>(undefined);

export function LeftoversDialog() {
  if (!leftovers.value) return null;
  const { name, warnings } = leftovers.value;
  const close = () => {
    leftovers.value = undefined;
  };
  return (
    <Dialog title={t.leftoversTitle} onClose={close} footer={<Button onClick={close}>{common.close}</Button>}>
      <p>{t.mirrorDeleted(name)}</p>
      <Warnings texts={warnings} />
    </Dialog>
  );
}

export function DeleteDialog({ mirror, onClose }: DialogProps) {
  const { name, definition } = mirror;
  const remove = (dryRun?: boolean, signal?: AbortSignal) =>
    del("/v1/mirrors/{mirror}", { path: { mirror: name }, query: { dryRun }, signal }) as Promise<Dropped>;
  const show = ({ losses }: Dropped) => (
    <>
      <p>{t.losses}</p>
      <Sentences texts={losses} />
    </>
  );
  // The response has a body only if the deletion has left topics behind.
  const done = (result?: Dropped) => {
    const warnings = result?.warnings ?? [];
    if (warnings.length > 0) leftovers.value = { name, warnings };
    else toast(t.mirrorDeleted(name));
    go(href(["mirrors"]));
  };
  return (
    <ActionDialog
      title={t.deleteTitle(name)}
      action={shared.delete}
      confirmName={name}
      dryRun={{ key: name, load: (signal) => remove(true, signal), show }}
      run={() => remove()}
      command={ferromq("mirror delete", [name])}
      onDone={done}
      onClose={onClose}
    >
      <p>{t.deleteNote}</p>
      {hasEnded(mirror) && <Notice tone="warn">{t.keepEnded(definition.from.site)}</Notice>}
    </ActionDialog>
  );
}
