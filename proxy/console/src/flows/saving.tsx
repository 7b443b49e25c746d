// Saves a draft. A dry run comes first, and a change that loses data or replaces other work needs a confirmation.

import { useState } from "preact/hooks";
import { type Condition, isTaken, reread } from "../editor/current";
import type { Draft } from "../editor/draft";
import { applyCommand, exact } from "../editor/exact";
import { type JsonObject, type Mistake, stringify, textOf } from "../editor/json";
import { t as shared } from "../editor/texts";
import { ActionDialog, go, Notice, type Schema, toast, useAction } from "../kit";
import { reportText } from "../texts/reports";
import { Losses } from "./dialogs";
import { type Flow, flowHref, loadFlow } from "./model";
import { mistakeOf, unfinished } from "./preview";
import { t } from "./texts";

export type Saved = Pick<Flow, "name" | "id" | "definition">;

type Change = Schema<"FlowChange">;

const flagsOf = ({ discardsState, discardsPositions }: Change) =>
  `${discardsState ? " --reset-state" : ""}${discardsPositions ? " --reset-positions" : ""} --yes`;

export function useSaving(definition: JsonObject, draft: Draft, saved: Saved | undefined, onMistake: () => void) {
  const [refused, setRefused] = useState<{ of: JsonObject; mistake?: Mistake }>();
  const [pending, setPending] = useState<Change & { replacesOther: boolean; condition: Condition }>();
  const flow = textOf(definition.name);
  const put = (condition: Condition, query: { dryRun?: boolean; resetState?: boolean; resetPositions?: boolean }) =>
    exact("PUT", "/v1/flows/{flow}", { path: { flow }, query, json: definition, ...condition });
  const finish = ({ warnings }: Change) => {
    draft.forget();
    toast((saved ? t.flowSaved : t.flowCreated)(flow));
    for (const warning of warnings) toast(reportText(warning), { tone: "warn" });
    go(flowHref(flow));
  };
  const refuse = (mistake: Mistake) => {
    setRefused({ of: draft.root, mistake });
    onMistake();
  };
  const attempt = async () => {
    const gap = unfinished(definition);
    if (gap) return refuse(gap);
    if (!/^[\w-]{1,64}$/.test(flow)) return refuse({ field: "name", reason: t.badName });
    if (saved && flow !== saved.name) return refuse({ field: "name", reason: shared.nameIsFixed });
    const { current, condition } = await reread<Saved>(saved, () => loadFlow(flow));
    const change = await put(condition, { dryRun: true, resetState: true, resetPositions: true });
    const replacesOther = stringify(current?.definition) !== stringify(saved?.definition);
    if (change.discardsState || change.discardsPositions || change.losses.length > 0 || replacesOther)
      setPending({ ...change, replacesOther, condition });
    else finish(await put(condition, {}));
  };
  const { run, busy, error } = useAction(() =>
    attempt().catch((error) => {
      const mistake = isTaken(error) ? { field: "name", reason: t.nameTaken(flow) } : mistakeOf(error);
      if (!mistake) throw error;
      refuse(mistake);
    }),
  );
  const dialog = pending && (
    <ActionDialog
      title={t.saveTitle(flow)}
      action={shared.saveAnyway}
      danger
      run={() =>
        put(pending.condition, { resetState: pending.discardsState, resetPositions: pending.discardsPositions })
      }
      command={applyCommand("flows", definition, flagsOf(pending))}
      onDone={finish}
      onClose={() => setPending(undefined)}
    >
      {pending.replacesOther && <Notice tone="warn">{shared.changedMeanwhile}</Notice>}
      {pending.discardsState && <Notice tone="warn">{t.discardsState}</Notice>}
      {pending.discardsPositions && <Notice tone="warn">{t.resetsPositions}</Notice>}
      {pending.losses.length > 0 && <Losses losses={pending.losses} />}
    </ActionDialog>
  );
  const mistake = refused?.of === draft.root ? refused.mistake : undefined;
  return { save: run, busy, error, mistake, dialog };
}
