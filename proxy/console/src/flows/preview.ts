// Runs as much of a draft as is valid on sample messages, and follows each message through the steps.

import { missingParameter } from "../editor/catalog";
import { type Exact, exact } from "../editor/exact";
import { firstInvalid, get, items, type Json, type JsonObject, type Mistake, textOf } from "../editor/json";
import type { Fate } from "../editor/results";
import { SAMPLE_SIZE, type Sampling } from "../editor/sampling";
import { unfinishedTarget } from "../editor/Target";
import { ApiError, type Schema } from "../kit";
import { hasOutsideSource } from "./Source";
import { kindOf } from "./templates";
import { t } from "./texts";

export type Preview = Exact<Schema<"FlowPreview">>;

type DeadLetter = Preview["deadLetters"][number];

export interface Outcome {
  /** The results of the valid part. It has fewer steps than the draft, or no targets, if a later part is wrong. */
  preview?: Preview;
  mistake?: Mistake;
  /** A failure that is not in the definition, such as a missing topic. */
  error?: unknown;
}

/** A flow needs a target, but a preview never contacts one. */
const STAND_IN: Json = [{ name: "preview", type: "http", config: { url: "http://preview.invalid/" } }];

/** The mistake in a definition that an error reports, if it reports one. */
export function mistakeOf(error: unknown): Mistake | undefined {
  if (!(error instanceof ApiError) || error.code !== "invalidDefinition") return undefined;
  return { field: String(error.values.field), reason: String(error.values.reason) };
}

/** The other kinds of steps have a default for every setting, or the server names the missing one. */
const isEmpty = (step: Json) =>
  ["filter", "map", "edits", "set"].some((kind) => ["{}", "[]"].includes(textOf(get(step, [kind])))) ||
  ["left", "right"].some((side) => textOf(get(step, ["join", side, "when"])) === "{}");

/** The first part of a draft that the user has not finished. The server need not be asked about it. */
export function unfinished(definition: JsonObject): Mistake | undefined {
  const key = get(definition, ["source", "type"]) === "bus" ? "bus" : "topic";
  const gap = (field: string, reason: string) => ({ field, reason, unfinished: true });
  const missing = hasOutsideSource(definition)
    ? missingParameter("sources", definition.source, "source")
    : get(definition, ["source", "config", key]) === undefined && gap(`source.config.${key}`, t.needsSource[key]);
  if (missing) return missing;
  const { targets, ...rest } = definition;
  const empty = items(rest.steps).findIndex(isEmpty);
  return firstInvalid(rest) ?? (empty < 0 ? unfinishedTarget(targets) : gap(`steps[${empty}]`, t.emptyStep));
}

/** The index of the first `call` step, which sends real requests, or -1. */
export const firstCall = (definition: JsonObject) =>
  items(definition.steps).findIndex((step) => kindOf(step) === "call");

/** The part of a definition that is before a mistake, or `undefined` if nothing is. */
function before(definition: JsonObject, field: string): JsonObject | undefined {
  const [, top = "", index] = field.match(/^(\w*)(?:\[(\d+)\])?/) ?? [];
  const steps = items(definition.steps);
  if (top === "steps") return { ...definition, steps: steps.slice(0, Number(index ?? 0)), targets: STAND_IN };
  if (top === "targets") return definition.targets === STAND_IN ? undefined : { ...definition, targets: STAND_IN };
  return top !== "source" && definition[top] !== undefined ? { ...definition, [top]: undefined } : undefined;
}

export async function evaluate(
  draft: JsonObject,
  flow: string,
  sampling: Sampling,
  { mayCall, mayRead }: { mayCall: boolean; mayRead: boolean },
  signal: AbortSignal,
): Promise<Outcome> {
  let definition: JsonObject | undefined = { ...draft, name: undefined, tests: undefined };
  if (!mayCall && firstCall(draft) >= 0) definition = before(definition, `steps[${firstCall(draft)}]`);
  let first = unfinished(draft);
  // Each round removes a part of the definition, so the loop ends.
  while (definition) {
    let mistake = unfinished(definition);
    if (!mistake) {
      try {
        const preview = await run(definition, flow, sampling, mayRead, signal);
        return { preview: definition.targets === STAND_IN ? { ...preview, targets: [] } : preview, mistake: first };
      } catch (error) {
        mistake = mistakeOf(error);
        if (!mistake) return { mistake: first, error };
        first = mistake;
      }
    }
    definition = before(definition, mistake.field);
  }
  return { mistake: first };
}

async function run(
  definition: JsonObject,
  flow: string,
  { pin, example }: Sampling,
  mayRead: boolean,
  signal: AbortSignal,
): Promise<Preview> {
  const query = { limit: SAMPLE_SIZE, untilMs: pin.untilMs };
  const json = { ...definition, sample: example ? [example] : mayRead ? undefined : [] };
  const preview = await exact("POST", "/v1/flows/{flow}/preview", { path: { flow }, query, json, signal });
  if (preview.source.length > 0) pin.untilMs = preview.untilMs;
  return { ...preview, source: preview.source.toReversed() };
}

/** The index of the source message from which an event comes, or -1. Steps add `-1`, `-2` and so on to an id. */
export function originOf(event: JsonObject, source: readonly JsonObject[]): number {
  for (let id = textOf(event.id); ; id = id.replace(/-\d+$/, "")) {
    const index = source.findIndex((message) => message.id === id);
    if (index >= 0 || !/-\d+$/.test(id)) return index;
  }
}

/** The events that enter and leave a step or a target, and those for which it fails. */
export type Passage = { input: JsonObject[]; output: JsonObject[]; dead: DeadLetter[] };

/** The fate of each source message, or `undefined` if the events cannot be traced, as after a window. */
export function fatesOf({ input, output, dead }: Passage, source: readonly JsonObject[]): Fate[] | undefined {
  const [entered, left, failed] = [input, output, dead.map(({ event }) => event)].map(
    (events) => new Set(events.map((event) => originOf(event, source))),
  );
  const hasTwins = new Set(source.map(({ id }) => id)).size < source.length;
  if (hasTwins || [entered, left, failed].some((origins) => origins?.has(-1))) return undefined;
  return source.map((_, at) =>
    failed?.has(at) ? "failed" : left?.has(at) ? "passed" : entered?.has(at) ? "dropped" : "absent",
  );
}

/** The newest source message among those that get furthest. */
export function furthest({ source, steps }: Preview): number {
  const origins = steps
    .toReversed()
    .map(({ events }) => events.map((event) => originOf(event, source)).filter((at) => at >= 0));
  return Math.min(...(origins.find((some) => some.length > 0) ?? [0]));
}
