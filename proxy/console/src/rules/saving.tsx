// Saves a draft. A change that discards waiting events or replaces other work needs a confirmation.

import { useState } from "preact/hooks";
import { type Condition, isTaken, reread } from "../editor/current";
import type { Draft } from "../editor/draft";
import { applyCommand, exactAt } from "../editor/exact";
import { firstInvalid, get, items, type JsonObject, type Mistake, stringify, textOf } from "../editor/json";
import { unfinishedTarget } from "../editor/Target";
import { t as shared } from "../editor/texts";
import { ActionDialog, format, go, Notice, toast, useAction } from "../kit";
import { reportText } from "../texts/reports";
import { lossList } from "./dialogs";
import { loadRule, mistakeOf, type Rule, ruleHref, rulePath, writable } from "./model";
import { t } from "./texts";

type Saved = { warnings?: string[]; losses?: string[] };
type Pending = { json: JsonObject; condition: Condition; removed: string[]; losses: string[]; replacesOther: boolean };

/** The first part of a draft that the user has not finished. */
export function unfinished({ targets, ...rest }: JsonObject): Mistake | undefined {
  if (rest.schedule === "") return { field: "schedule", reason: t.needsSchedule, unfinished: true };
  return firstInvalid(rest) ?? unfinishedTarget(targets);
}

const targetNames = (rule: JsonObject | undefined) =>
  items(rule?.targets).map((target) => textOf(get(target, ["name"])));
const withoutState = (rule: JsonObject) => stringify({ ...writable(rule), state: undefined });

export function useSaving(definition: JsonObject, draft: Draft, saved: Rule | undefined, onMistake: () => void) {
  const [refused, setRefused] = useState<{ of: JsonObject; mistake: Mistake }>();
  const [pending, setPending] = useState<Pending>();
  const rule = { bus: textOf(definition.bus), name: textOf(definition.name) };
  const put = (json: JsonObject, condition: Condition, query: { dryRun?: boolean; force?: boolean } = {}) =>
    exactAt<Saved>("PUT", "/v1/buses/{bus}/rules/{rule}", { path: rulePath(rule), query, json, ...condition });
  const finish = ({ warnings = [] }: Saved) => {
    draft.forget();
    toast((saved ? t.ruleSaved : t.ruleCreated)(rule.name));
    for (const warning of warnings) toast(format.sentence(reportText(warning)), { tone: "warn" });
    go(ruleHref(rule));
  };
  const refuse = (mistake: Mistake) => {
    setRefused({ of: draft.root, mistake });
    onMistake();
  };
  const attempt = async () => {
    const gap = unfinished(definition);
    if (gap) return refuse(gap);
    if (!/^(?!\.+$)[\w.-]{1,64}$/.test(rule.name)) return refuse({ field: "name", reason: t.badName });
    if (saved && (rule.name !== saved.name || rule.bus !== saved.bus)) {
      return refuse({ field: rule.bus === saved.bus ? "name" : "bus", reason: shared.nameIsFixed });
    }
    const { current, condition } = await reread(saved, () => loadRule(rule));
    // A rule that was paused or resumed while the form was open stays so.
    const json = current && definition.state === saved?.state ? { ...definition, state: current.state } : definition;
    const isDisabled = json.state === "disabled" && current?.state !== "disabled";
    const removed = targetNames(current).filter((name) => isDisabled || !targetNames(json).includes(name));
    const replacesOther = Boolean(current && saved && withoutState(current) !== withoutState(saved));
    const { losses = [] } = current ? await put(json, condition, { dryRun: true }) : {};
    if (removed.length > 0 || losses.length > 0 || replacesOther) {
      return setPending({ json, condition, removed, losses, replacesOther });
    }
    finish(await put(json, condition));
  };
  const { run, busy, error } = useAction(() =>
    attempt().catch((error) => {
      const mistake = isTaken(error) ? { field: "name", reason: t.nameTaken(rule.name) } : mistakeOf(error);
      if (!mistake) throw error;
      refuse(mistake);
    }),
  );
  const dialog = pending && (
    <ActionDialog
      title={t.saveTitle(rule.name)}
      action={shared.saveAnyway}
      danger
      run={() => put(pending.json, pending.condition, { force: pending.losses.length > 0 })}
      command={applyCommand("rules", pending.json, " --yes")}
      onDone={finish}
      onClose={() => setPending(undefined)}
    >
      {pending.replacesOther && <Notice tone="warn">{shared.changedMeanwhile}</Notice>}
      {pending.removed.length > 0 && <p>{t.removesTargets(pending.removed.join(", "))}</p>}
      {lossList(pending.losses)}
    </ActionDialog>
  );
  return { save: run, busy, error, mistake: refused?.of === draft.root ? refused.mistake : undefined, dialog };
}
