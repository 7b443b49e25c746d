// The facts that a user sees before deleting or purging a topic.
import { del, get, post } from "../kit";
import { lastReceivedMs } from "./figures";
import type { Topic } from "./find";

const RECENT_MS = 5 * 60_000;

/** Whether a topic is likely to have running producers. */
export const isReceiving = (topic: Topic) =>
  Boolean(topic.rate) || Date.now() - (lastReceivedMs(topic) ?? 0) < RECENT_MS;

export async function planDeletion(name: string, signal: AbortSignal) {
  const path = { topic: name };
  const [plan, topic] = await Promise.all([
    del("/v1/topics/{topic}", { path, query: { dryRun: true }, signal }),
    get("/v1/topics/{topic}", { path, signal }),
  ]);
  return { plan, topic };
}

export async function planPurge(name: string, signal: AbortSignal) {
  const path = { topic: name };
  const [plan, topic] = await Promise.all([
    post("/v1/topics/{topic}/purge", { path, query: { dryRun: true }, signal }),
    get("/v1/topics/{topic}", { path, signal }),
  ]);
  return { plan, topic };
}
