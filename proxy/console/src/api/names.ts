// Shows topics and groups under their Kafka names. The API answers with stored names, and accepts both.
import { addNames, kafkaNames } from "./kafkaNames";
import { get } from "./routes";

/** A stored name has `%` for each dot, or ends with a hash. The groups of rules have `%` for another reason. */
const CANDIDATE = /^(?!EVENTBRIDGE%)(%(DLQ|RETRY)%)?([\w|-]+%[\w%|-]+|[\w-]*_[0-9a-f]{16})$/;
const NAMES_PER_REQUEST = 50;
const ASK_AGAIN_MS = 60_000;

const askedMs = new Map<string, number>();
const waiting: string[] = [];

/** The name to show for a stored topic or group. A component that calls this is rendered again when it arrives. */
export function shownName(stored: string): string {
  if (!CANDIDATE.test(stored)) return stored;

  const known = kafkaNames.value.get(stored);
  if (known === undefined && Date.now() - (askedMs.get(stored) ?? 0) > ASK_AGAIN_MS) {
    askedMs.set(stored, Date.now());
    if (waiting.push(stored) === 1) setTimeout(ask);
  }
  return known ?? stored;
}

/** Replaces the stored names in a sentence or a command of the server. */
export const withShownNames = (text: string) => text.replace(/[\w%|-]+/g, (word) => shownName(word));

async function ask() {
  const all = waiting.splice(0);
  while (all.length > 0) {
    const stored = all.splice(0, NAMES_PER_REQUEST);
    // After a failure, the page keeps the stored names, which work too.
    const found = await get("/v1/kafka-names", { query: { stored } }).catch(() => undefined);
    addNames(Object.entries({ ...found?.groups, ...found?.topics }));
  }
}
