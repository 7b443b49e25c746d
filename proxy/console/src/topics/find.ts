// Lists topics by a pattern with `*`. The API finds only a part of a name, so the browser applies the pattern.
import { get, type ListPage, type ListParameters, type Options, type Schema } from "../kit";
import { matches } from "./pattern";

export type Topic = Schema<"TopicRow">;
export type Filter = NonNullable<Options<"/v1/topics">["query"]>;

const PAGE_MAX = 1000;
/** The most topics that the list compares with a pattern. It reads them again on each refresh. */
export const COMPARED_MAX = 10_000;

/** Reads all pages of a list, but at most `max` topics before the pattern is applied. */
export async function allTopics(filter: Filter, max: number, signal?: AbortSignal) {
  const pattern = filter.q?.includes("*") ? filter.q.trim() : undefined;
  const q = pattern?.split("*").sort((a, b) => b.length - a.length)[0] ?? filter.q;
  // A topic whose figure changes between two pages can appear on both.
  const [topics, missing] = [new Map<string, Topic>(), [] as Schema<"Missing">[]];
  let after: string | undefined;
  do {
    const page = await get("/v1/topics", { query: { ...filter, q, after, limit: PAGE_MAX }, signal });
    for (const topic of page.items) topics.set(topic.name, topic);
    missing.push(...page.missing);
    after = page.next ?? undefined;
  } while (after && topics.size < max);
  const items = [...topics.values()].filter(({ name }) => !pattern || matches(pattern, name));
  return { items, missing, isCut: Boolean(after) };
}

export async function topicPage(
  query: Filter & ListParameters,
  signal: AbortSignal,
): Promise<ListPage<Topic> & { isCut?: boolean }> {
  if (!query.q?.includes("*")) return get("/v1/topics", { query, signal });
  const { items, ...all } = await allTopics(query, COMPARED_MAX, signal);
  const start = Number(query.after) || 0;
  const end = start + query.limit;
  return { ...all, items: items.slice(start, end), total: items.length, next: end < items.length ? String(end) : null };
}
