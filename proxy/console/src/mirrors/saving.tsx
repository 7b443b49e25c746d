// Checks or saves a draft. A dry run comes first, and a change with warnings needs a confirmation.

import { useState } from "preact/hooks";
import { type Condition, reread } from "../editor/current";
import type { Draft } from "../editor/draft";
import { showMistake } from "../editor/EditorPage";
import { applyCommand, exact } from "../editor/exact";
import { firstInvalid, isObject, items, type JsonObject, type Mistake, textOf } from "../editor/json";
import { t as shared } from "../editor/texts";
import { ActionDialog, go, Notice, toast, useAction } from "../kit";
import { CheckDialog } from "./dialogs";
import { loadMirror, type Mirror, mirrorHref, mistakeOf } from "./model";
import { Sentences } from "./parts";
import { reachOf } from "./SideForm";
import { t } from "./texts";

type Pending = "check" | { warnings: string[]; replacesOther: boolean; condition: Condition };

export function useSaving(definition: JsonObject, draft: Draft, saved: Mirror | undefined) {
  const [refused, setRefused] = useState<{ of: JsonObject; mistake: Mistake }>();
  const [pending, setPending] = useState<Pending>();
  const name = textOf(definition.name);
  const put = ({ version }: Condition, dryRun?: boolean) =>
    exact("PUT", "/v1/mirrors/{mirror}", {
      path: { mirror: name },
      query: { createOnly: !saved, dryRun },
      json: definition,
      version,
    });
  const finish = () => {
    draft.forget();
    toast((saved ? t.mirrorSaved : t.mirrorCreated)(name));
    go(mirrorHref(name));
  };
  const refuse = (mistake: Mistake) => {
    setRefused({ of: draft.root, mistake });
    setPending(undefined);
    showMistake();
  };
  const isRenamed = saved && name !== saved.name;
  const missing = unfinished(definition) ?? (isRenamed ? { field: "name", reason: shared.nameIsFixed } : undefined);
  const check = () => (missing ? refuse(missing) : setPending("check"));
  const attempt = async () => {
    if (missing) return refuse(missing);
    const { current, condition } = await reread(saved, () => loadMirror(name));
    const { warnings } = await put(condition, true);
    const replacesOther = JSON.stringify(current?.definition) !== JSON.stringify(saved?.definition);
    if (warnings.length > 0 || replacesOther) return setPending({ warnings, replacesOther, condition });
    await put(condition);
    finish();
  };
  const save = useAction(() =>
    attempt().catch((error) => {
      const mistake = mistakeOf(error);
      if (!mistake) throw error;
      refuse(mistake);
    }),
  );
  const close = () => setPending(undefined);
  const dialog =
    pending === "check" ? (
      <CheckDialog name={name} draft={definition} onMistake={refuse} onClose={close} />
    ) : (
      pending && (
        <ActionDialog
          title={t.saveTitle(name)}
          action={shared.saveAnyway}
          danger
          run={() => put(pending.condition)}
          command={applyCommand("mirrors", definition)}
          onDone={finish}
          onClose={close}
        >
          {pending.replacesOther && <Notice tone="warn">{shared.changedMeanwhile}</Notice>}
          {pending.warnings.length > 0 && (
            <Notice tone="warn">
              <Sentences texts={pending.warnings} />
            </Notice>
          )}
        </ActionDialog>
      )
    );
  return { save, check, mistake: refused?.of === draft.root ? refused.mistake : undefined, dialog };
}

/** The first input that the user has left empty, or filled with something that cannot be sent. */
function unfinished(definition: JsonObject): Mistake | undefined {
  const sides = ["from", "to"].map((key) => [key, isObject(definition[key]) ? definition[key] : {}] as const);
  for (const [key, side] of sides) {
    const reach = reachOf(side);
    if (!side.site) return { field: `${key}.site`, reason: t.needsSite };
    if (reach !== "local" && !side[reach]) return { field: `${key}.${reach}`, reason: t.needsAddress };
  }
  if (sides.every(([, side]) => reachOf(side) === "local")) return { field: "from", reason: t.needsOtherCluster };
  if (items(definition.topics).length === 0) return { field: "topics", reason: t.needsTopics };
  if (!/^[\w-]{1,64}$/.test(textOf(definition.name))) return { field: "name", reason: t.badName };
  return firstInvalid(definition);
}
