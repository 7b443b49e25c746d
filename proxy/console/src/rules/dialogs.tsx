// The dialogs that disable, resume and delete a rule. Each first counts the events that wait for its targets.

import { useState } from "preact/hooks";
import { t as shared } from "../editor/texts";
import { ActionDialog, Checkbox, type DryRun, del, ferromq, get, go, href, post, type Schema, toast } from "../kit";
import { reportText } from "../texts/reports";
import { type RuleName, rulePath } from "./model";
import { t } from "./texts";

type Props = { rule: RuleName; onClose: () => void };
type Waiting = Schema<"WaitingEvents">;

export const ruleCommand = (verb: string, { bus, name }: RuleName) =>
  ferromq(`rule ${verb}`, [name], { bus: bus === "default" ? undefined : bus });

type StateQuery = { from?: "latest"; force?: boolean; dryRun?: boolean };

export const setState = (rule: RuleName, state: string, query: StateQuery = {}) =>
  post("/v1/buses/{bus}/rules/{rule}/{state}", { path: { ...rulePath(rule), state }, query });

export const lossList = (losses: readonly string[]) =>
  losses.map((loss) => (
    <p key={loss} translate={false}>
      {t.drops(reportText(loss))}
    </p>
  ));

/** The dry run of a change that can drop waiting events. The change is forced only if the user has seen some. */
function useLosses(rule: RuleName, plan: () => Promise<unknown>) {
  const [force, setForce] = useState(false);
  const dryRun: DryRun<string[]> = {
    key: [rule.bus, rule.name],
    load: async () => {
      const { losses = [] } = (await plan()) as { losses?: string[] };
      setForce(losses.length > 0);
      return losses;
    },
    show: (losses) => (losses.length > 0 ? lossList(losses) : t.nothingWaits),
  };
  return { dryRun, force };
}

/** Counts the events that wait for each target. */
export function waitingEvents(rule: RuleName): DryRun<Waiting> {
  return {
    key: [rule.bus, rule.name],
    load: (signal) => get("/v1/buses/{bus}/rules/{rule}/waiting", { path: rulePath(rule), signal }),
    show: (waiting) => {
      const counts = Object.entries(waiting.targets).filter(([, count]) => count > 0);
      return (
        <>
          {counts.map(([name, count]) => (
            <p key={name}>{t.discards(count, name)}</p>
          ))}
          {waiting.complete ? counts.length === 0 && t.nothingWaits : <p>{t.countIncomplete}</p>}
        </>
      );
    },
  };
}

export function DisableDialog({ rule, onClose }: Props) {
  const { dryRun, force } = useLosses(rule, () => setState(rule, "disable", { dryRun: true }));
  return (
    <ActionDialog
      title={t.disableTitle(rule.name)}
      action={t.disable}
      danger
      dryRun={dryRun}
      run={() => setState(rule, "disable", { force })}
      command={ruleCommand("disable", rule)}
      onClose={onClose}
    >
      <p>{t.disableNote}</p>
    </ActionDialog>
  );
}

export function ResumeDialog({ rule, onClose }: Props) {
  const [skips, setSkips] = useState(false);
  return (
    <ActionDialog
      title={t.resumeTitle(rule.name)}
      action={shared.resume}
      danger={skips}
      dryRun={skips ? waitingEvents(rule) : undefined}
      run={() => setState(rule, "resume", skips ? { from: "latest" } : {})}
      command={ruleCommand(skips ? "resume --latest" : "resume", rule)}
      onDone={() => toast(t.ruleResumed(rule.name))}
      onClose={onClose}
    >
      <p>{t.resumeNote}</p>
      <Checkbox label={t.skipWaiting} value={skips} onChange={setSkips} />
    </ActionDialog>
  );
}

export function DeleteDialog({ rule, onClose }: Props) {
  const remove = (query: { dryRun?: boolean; force?: boolean }) =>
    del("/v1/buses/{bus}/rules/{rule}", { path: rulePath(rule), query });
  const { dryRun, force } = useLosses(rule, () => remove({ dryRun: true }));
  const done = () => {
    toast(t.ruleDeleted(rule.name));
    go(href(["rules"]));
  };
  return (
    <ActionDialog
      title={t.deleteTitle(rule.name)}
      action={shared.delete}
      confirmName={rule.name}
      dryRun={dryRun}
      run={() => remove({ force })}
      command={ruleCommand("delete", rule)}
      onDone={done}
      onClose={onClose}
    />
  );
}
