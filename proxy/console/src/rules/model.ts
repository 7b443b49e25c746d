// A rule as the pages see it, and its result on events.

import { type Exact, exact } from "../editor/exact";
import { filterSummary } from "../editor/Filter";
import { type JsonObject, type Mistake, textOf } from "../editor/json";
import { ApiError, href, type Permission, type Schema } from "../kit";
import { t } from "./texts";

export type RuleName = { bus: string; name: string };

export type Rule = Exact<Schema<"Rule">> & RuleName;

export type Explanation = Exact<Schema<"Explanation">>;

export type Trial = Exact<Schema<"EventPreview">>;

export const ruleHref = ({ bus, name }: RuleName, ...tab: string[]) => href(["rules", bus, name, ...tab]);

export const rulePath = ({ bus, name }: RuleName) => ({ bus, rule: name });

export const onRule = (action: string, { bus, name }: RuleName): Permission => [action, `Rule:${bus}/${name}`];

export const loadRule = (rule: RuleName, signal?: AbortSignal) =>
  exact("GET", "/v1/buses/{bus}/rules/{rule}", { path: rulePath(rule), signal }) as Promise<Rule>;

/** The fields that a user writes, without those that the server keeps for itself. */
export function writable(rule: JsonObject): JsonObject {
  const { createdMs: _, modifiedMs: __, scheduledMs: ___, ownPosition: ____, ...rest } = rule;
  return rest;
}

/** The events that a rule selects, in one line. */
export function trigger(rule: JsonObject): string {
  return [textOf(rule.schedule), filterSummary(rule)].filter(Boolean).join("; ") || t.allEvents;
}

/** Tries a rule on the given events, or else on the newest events of its bus. The newest comes first. */
export async function tryRule(
  rule: JsonObject,
  options: { events?: JsonObject[]; limit?: number; untilMs?: number; signal: AbortSignal },
) {
  const { events, signal, ...query } = options;
  const path = { bus: textOf(rule.bus) };
  const answer = await exact("POST", "/v1/buses/{bus}/preview", { path, query, json: { rule, events }, signal });
  return { trials: answer.events, untilMs: answer.untilMs, warnings: answer.warnings };
}

/** The mistake in a rule that an error reports, if it reports one. */
export function mistakeOf(error: unknown): Mistake | undefined {
  if (!(error instanceof ApiError) || ![400, 404].includes(error.status)) return undefined;
  const [, field, reason] = error.message.match(/^(?:rule\.)?([a-z]\w*(?:[.[][^\s:]*)?): (.*)$/s) ?? [];
  return field === undefined || reason === undefined ? undefined : { field, reason };
}
