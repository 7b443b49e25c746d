// The form that creates or changes a flow, with the result of each step on real messages.

import { Code, LogIn, Plus, Send } from "lucide-preact";
import { useMemo, useState } from "preact/hooks";
import { type Draft, useDraft, useKeys } from "../editor/draft";
import { EditorPage, showMistake } from "../editor/EditorPage";
import { sampleFields } from "../editor/events";
import { applyCommand } from "../editor/exact";
import { get, items, type Json, type JsonObject, stringify, textOf } from "../editor/json";
import { type Choosing, Sample } from "../editor/results";
import { focusStage, Hint, Stage } from "../editor/Stage";
import { type Sampling, TYPING_MS, useSampling } from "../editor/sampling";
import { newTarget, Target, targetIcon } from "../editor/Target";
import { t as shared } from "../editor/texts";
import { Button, common, errorText, href, Notice, useQuery } from "../kit";
import { CheckDialog } from "./dialogs";
import { evaluate, firstCall, furthest, type Outcome, type Preview, unfinished } from "./preview";
import { PassageResult } from "./Results";
import { hasOutsideSource, Settings, SourceForm, suggestedName } from "./Source";
import { type Saved, useSaving } from "./saving";
import { StepForm } from "./steps";
import { kindOf, STEP_KINDS, type StepKind, TEMPLATES } from "./templates";
import { t } from "./texts";

interface Parts extends Choosing {
  draft: Draft;
  preview: Preview | undefined;
}

/** `saved` is the flow that the editor changes. Without it, the editor creates a flow. */
export default function Editor({ initial, draftKey, saved }: { initial: JsonObject; draftKey: string; saved?: Saved }) {
  const draft = useDraft(
    useMemo(() => withLongSteps(initial), [draftKey]),
    draftKey,
  );
  const name = saved?.name ?? (textOf(draft.root.name) || suggestedName(draft.root));
  const definition: JsonObject = { name, ...withShortSteps(draft.root, initial) };
  const sampling = useSampling(stringify(draft.root.source));
  // A `call` step sends real requests, so it runs only for the exact draft for which the user asked.
  const content = stringify({ ...draft.root, name: undefined, description: undefined });
  const [mayCallFor, allowCalls] = useState<string>();
  const mayCall = mayCallFor === content;
  // A half-typed address must not get the connection's credentials, so another system is read only on request.
  const [mayReadFrom, allowReading] = useState<string>();
  const mayRead = !hasOutsideSource(draft.root) || mayReadFrom === stringify(draft.root.source);
  const onRead = mayRead ? undefined : () => allowReading(stringify(draft.root.source));
  const previewName = /^[\w-]{1,64}$/.test(name) ? name : "draft";
  const key = [content, unfinished(draft.root), sampling.round, stringify(sampling.example), mayCall, mayRead];
  const load = (signal: AbortSignal) => evaluate(draft.root, previewName, sampling, { mayCall, mayRead }, signal);
  const query = useQuery(key, load, { refreshMs: 0, keep: true, delayMs: TYPING_MS });
  const outcome: Outcome = query.data ?? {};
  const saving = useSaving(definition, draft, saved, showMistake);
  const [isChecking, setChecking] = useState(false);
  const { preview } = outcome;
  const chosen = Math.min(sampling.picked ?? (preview ? furthest(preview) : 0), (preview?.source.length ?? 1) - 1);
  const parts = { draft, preview, chosen, onChoose: sampling.pick };
  const onCall = firstCall(draft.root) >= 0 && !mayCall ? () => allowCalls(content) : undefined;
  return (
    <EditorPage
      title={saved ? t.editTitle(name) : t.newFlow}
      parent={{ label: common.pages.flows, href: href(["flows"]) }}
      note={t.editorNote}
      draft={draft}
      mistake={saving.mistake ?? (query.loading ? unfinished(draft.root) : outcome.mistake)}
      strict={saving.mistake !== undefined}
      warnings={preview?.warnings}
      isPending={query.loading}
      command={applyCommand("flows", definition)}
      action={saved ? t.saveFlow : t.createFlow}
      needs={[saved ? "Update" : "Create", `Flow:${name}`]}
      busy={saving.busy}
      error={saving.error}
      onSave={saving.save}
      cancelHref={href(saved ? ["flows", name] : ["flows"])}
      tools={
        <Button disabled={unfinished(draft.root)?.reason} onClick={() => setChecking(true)}>
          {t.check}
        </Button>
      }
    >
      <Stage
        icon={LogIn}
        title={shared.source}
        at={["source"]}
        result={<SourceResult {...parts} sampling={sampling} error={outcome.error} onRead={onRead} />}
      >
        <SourceForm isSaved={Boolean(saved)} />
      </Stage>
      <Steps {...parts} onCall={onCall} />
      <Targets {...parts} />
      <Settings name={name} isSaved={Boolean(saved)} fields={sampleFields(preview?.source ?? [])} />
      {saving.dialog}
      {isChecking && (
        <CheckDialog flow={previewName} draft={{ ...definition, name: undefined }} onClose={() => setChecking(false)} />
      )}
    </EditorPage>
  );
}

/** The steps that have a short notation, such as `parse: json`, each with the field that the notation stands for. */
const SHORT_STEPS = { parse: "format", split: "path" };

function longStep(step: Json): Json {
  for (const [kind, field] of Object.entries(SHORT_STEPS)) {
    const value = get(step, [kind]);
    if (typeof value === "string") return { [kind]: { [field]: value } };
  }
  return step;
}

/** Replaces the short notations, which have no fields for the forms to edit. */
const withLongSteps = (definition: JsonObject): JsonObject =>
  definition.steps ? { ...definition, steps: items(definition.steps).map(longStep) } : definition;

/** Restores the short notations of `initial`, so that a flow still equals its file where the user has changed nothing. */
function withShortSteps(definition: JsonObject, initial: JsonObject): JsonObject {
  const written = items(initial.steps);
  const short = (step: Json, at: number): Json => {
    const original = [written[at] ?? null, ...written].find((other) => stringify(longStep(other)) === stringify(step));
    if (original) return original;

    for (const [kind, field] of Object.entries(SHORT_STEPS)) {
      const value = get(step, [kind, field]);
      const wasShort = written.some((other) => typeof get(other, [kind]) === "string");
      if (wasShort && typeof value === "string" && stringify(longStep({ [kind]: value })) === stringify(step))
        return { [kind]: value };
    }
    return step;
  };
  return definition.steps ? { ...definition, steps: items(definition.steps).map(short) } : definition;
}

function SourceResult(props: Parts & { sampling: Sampling; error: unknown; onRead?: () => void }) {
  const { preview, chosen, onChoose, sampling, error, onRead } = props;
  return (
    <>
      <Sample
        events={preview?.source ?? []}
        chosen={chosen}
        onChoose={onChoose}
        isExample={sampling.example !== undefined}
        onExample={sampling.setExample}
        onRefresh={onRead ?? sampling.refresh}
        refreshLabel={onRead && t.readSamples}
        attribute="tags"
        none={onRead ? t.readingWaits : preview ? t.sourceEmpty : shared.sampleMessages}
      />
      {error ? <Notice tone="warn">{errorText(error)}</Notice> : null}
      {preview?.truncated && <Notice tone="warn">{t.truncated}</Notice>}
    </>
  );
}

/** The events that arrive at the step with an index. The index after the last step stands for the targets. */
const arriving = (preview: Preview | undefined, index: number) =>
  index === 0 ? preview?.source : preview?.steps[index - 1]?.events;

/** The fields of the nearest events before a step. */
function fieldsAt(preview: Preview | undefined, index: number) {
  while (index > 0 && !arriving(preview, index)?.length) index--;
  return sampleFields(arriving(preview, index) ?? []);
}

function Steps({ draft, preview, onCall, ...choosing }: Parts & { onCall?: () => void }) {
  const steps = items(draft.root.steps);
  const keys = useKeys(steps.length);
  const move = (from: number, to: number) => {
    keys.splice(to, 0, ...keys.splice(from, 1));
    draft.set(["steps"], steps.toSpliced(from, 1).toSpliced(to, 0, steps[from] ?? null));
    focusStage(to + 1);
  };
  const remove = (at: number) => {
    keys.splice(at, 1);
    draft.set(["steps", at], undefined);
    focusStage(at);
  };
  const add = (kind: StepKind) => {
    draft.set(["steps", steps.length], { [kind]: TEMPLATES[kind].make(fieldsAt(preview, steps.length)) });
    focusStage(steps.length + 1);
  };
  const stage = (step: Json, at: number) => {
    const [kind, input, result] = [kindOf(step), arriving(preview, at), preview?.steps[at]];
    const dead = preview?.deadLetters.filter((letter) => letter.step === at + 1) ?? [];
    const waiting =
      onCall && input && at === firstCall(draft.root) ? (
        <Hint
          action={
            <Button compact icon={Send} onClick={onCall}>
              {t.sendRequests}
            </Button>
          }
        >
          {t.callWaits}
        </Hint>
      ) : (
        <Hint>{shared.resultWaits}</Hint>
      );
    return (
      <Stage
        key={keys[at]}
        icon={kind ? TEMPLATES[kind].icon : Code}
        title={t.stepTitle(at + 1, kind ? t.steps[kind] : "JSON")}
        note={kind && t.stepNotes[kind]}
        at={["steps", at]}
        fields={fieldsAt(preview, at)}
        move={
          steps.length > 1
            ? {
                up: at > 0 ? () => move(at, at - 1) : undefined,
                down: at + 1 < steps.length ? () => move(at, at + 1) : undefined,
              }
            : undefined
        }
        onRemove={() => remove(at)}
        result={
          preview && input && result?.kind === kind && result ? (
            <PassageResult
              {...choosing}
              isFunction={kind === "js" || kind === "state"}
              isJoin={kind === "join"}
              source={preview.source}
              passage={{ input, output: result.events, dead }}
            />
          ) : (
            waiting
          )
        }
      >
        <StepForm kind={kind} failedLine={dead[0]?.line ?? undefined} />
      </Stage>
    );
  };
  return (
    <>
      {steps.map(stage)}
      <fieldset class="add-stage" aria-label={t.addStep}>
        <span aria-hidden="true">{t.addStep}</span>
        <div>
          {STEP_KINDS.map((kind) => (
            <span key={kind} class="contents" title={t.stepNotes[kind]}>
              <Button compact icon={TEMPLATES[kind].icon} onClick={() => add(kind)}>
                {t.steps[kind]}
              </Button>
            </span>
          ))}
        </div>
      </fieldset>
    </>
  );
}

function Targets({ draft, preview, ...choosing }: Parts) {
  const [targets, stepCount] = [items(draft.root.targets), items(draft.root.steps).length];
  const keys = useKeys(targets.length);
  const input = arriving(preview, stepCount);
  const remove = (at: number) => {
    keys.splice(at, 1);
    draft.set(["targets", at], undefined);
    focusStage(stepCount + at);
  };
  const add = () => {
    draft.set(["targets", targets.length], newTarget(targets, "rocketmq"));
    focusStage(stepCount + targets.length + 1);
  };
  const dead = preview?.deadLetters.filter((letter) => letter.kind === "target") ?? [];
  return (
    <>
      {targets.map((target, at) => {
        const result = preview?.targets[at];
        return (
          <Stage
            key={keys[at]}
            icon={targetIcon(target)}
            title={targets.length > 1 ? shared.targetTitle(at + 1) : shared.target}
            note={targets.length > 1 ? textOf(get(target, ["name"])) : undefined}
            at={["targets", at]}
            fields={fieldsAt(preview, stepCount)}
            onRemove={targets.length > 1 ? () => remove(at) : undefined}
            result={
              preview && input && result ? (
                <PassageResult
                  {...choosing}
                  isTarget
                  source={preview.source}
                  requests={result.requests}
                  passage={{ input, output: result.events, dead }}
                />
              ) : (
                <Hint>{shared.resultWaits}</Hint>
              )
            }
          >
            <Target owner="flow" />
          </Stage>
        );
      })}
      <div>
        <Button compact icon={Plus} onClick={add}>
          {shared.addTarget}
        </Button>
      </div>
    </>
  );
}
