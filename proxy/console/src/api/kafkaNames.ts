// The Kafka names that answers of the API have revealed.
import { signal } from "@preact/signals";

/** The Kafka name of each stored name. A topic and a group with one stored name have the same Kafka name. */
export const kafkaNames = signal<ReadonlyMap<string, string>>(new Map());

/** Other answers can contain messages, whose fields must not rename anything. */
const ROUTES_WITH_NAMES = /^\/v1\/(search|(topics|groups)(\/\{\w+\})?)$/;

export function addNames(pairs: [stored: string, kafkaName: string][]) {
  const known = kafkaNames.peek();
  if (pairs.some(([stored, name]) => known.get(stored) !== name)) kafkaNames.value = new Map([...known, ...pairs]);
}

/** Remembers the names in the rows of an answer, so that a page never shows the stored name first. */
export function learnNames(route: string, answer: unknown) {
  if (ROUTES_WITH_NAMES.test(route)) addNames(pairsIn(answer));
}

function pairsIn(value: unknown): [string, string][] {
  if (typeof value !== "object" || value === null) return [];

  const { name, topic, kafkaName } = value as Record<string, unknown>;
  const stored = name ?? topic;
  const nested = Object.values(value).flatMap(pairsIn);
  return typeof stored === "string" && typeof kafkaName === "string" ? [[stored, kafkaName], ...nested] : nested;
}

/** The stored name for a Kafka name that an answer has revealed. Any other name is returned as it is. */
export function storedName(name: string): string {
  if (/^[\w%|-]{0,120}$/.test(name)) return name;
  return [...kafkaNames.value].find(([, kafkaName]) => kafkaName === name)?.[0] ?? name;
}
