// Reads all pages of the list of topics.
import { get, type Options, type Schema } from "../kit";

export type Topic = Schema<"TopicRow">;
export type Filter = NonNullable<Options<"/v1/topics">["query"]>;

const PAGE_MAX = 1000;

export async function allTopics(filter: Filter) {
  // A topic whose figure changes between two pages can appear on both.
  const [topics, missing] = [new Map<string, Topic>(), [] as Schema<"Missing">[]];
  let after: string | undefined;
  do {
    const page = await get("/v1/topics", { query: { ...filter, after, limit: PAGE_MAX } });
    for (const topic of page.items) topics.set(topic.name, topic);
    missing.push(...page.missing);
    after = page.next ?? undefined;
  } while (after);
  return { items: [...topics.values()], missing };
}
