// The facts that a user sees before deleting a topic.
import { del, get } from "../kit";
import type { Topic } from "./find";

const RECENT_MS = 5 * 60_000;

/** Whether a topic is likely to have running producers. */
export const isReceiving = ({ rate, lastStoredMs }: Topic) =>
  Boolean(rate) || (lastStoredMs != null && Date.now() - lastStoredMs < RECENT_MS);

export async function planDeletion(name: string, signal: AbortSignal) {
  const path = { topic: name };
  const [plan, topic] = await Promise.all([
    del("/v1/topics/{topic}", { path, query: { dryRun: true }, signal }),
    get("/v1/topics/{topic}", { path, signal }),
  ]);
  return { plan, topic };
}
