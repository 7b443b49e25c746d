// Finds one channel, service or team. The API has only lists of them.
import { ApiError, get, type ListPage, type ListParameters, type Schema, session } from "../kit";

/** Returns null if the list has no item with exactly this name. */
async function findNamed<Item>(
  name: string,
  load: (parameters: ListParameters) => Promise<ListPage<Item>>,
  nameOf: (item: Item) => string,
): Promise<Item | null> {
  let after: string | undefined;
  do {
    const page = await load({ q: name, limit: 200, after });
    const found = page.items.find((item) => nameOf(item) === name);
    if (found) return found;
    after = page.next ?? undefined;
  } while (after);
  return null;
}

export const findService = (name: string, signal?: AbortSignal) =>
  findNamed(
    name,
    (query) => get("/v1/catalog/services", { query, signal }),
    (row) => row.declaration.name,
  );

export const findTeam = (name: string, signal: AbortSignal) =>
  findNamed(
    name,
    (query) => get("/v1/catalog/teams", { query, signal }),
    (row) => row.declaration.name,
  );

/** The topic of a bus is listed under the name of the bus, which its types reveal. */
async function findChannel(channel: string, signal: AbortSignal) {
  const types = await get("/v1/catalog/types", { query: { channel, limit: 1 }, signal }).catch((error) =>
    error instanceof ApiError && error.status === 404 ? null : Promise.reject(error),
  );
  if (!types) return null;
  return findNamed(
    types.items[0]?.channel ?? channel,
    (query) => get("/v1/catalog/channels", { query, signal }),
    (row) => row.channel,
  );
}

async function visibleBuses(signal: AbortSignal) {
  if (!session.value?.features.events) return [];
  const { buses } = await get("/v1/buses", { query: { visible: true }, signal });
  return buses.map(({ name, topic }) => ({ name, topic: topic || name }));
}

/** The place of a topic in the catalogue. A topic without traffic, consumers and a declaration has no row. */
export type Entry = { channel: string; row: Schema<"CatalogChannel"> | null };

export async function findEntry(topic: string, signal: AbortSignal): Promise<Entry> {
  const bus = (await visibleBuses(signal)).find((bus) => bus.topic === topic);
  const channel = bus ? `bus:${bus.name}` : `topic:${topic}`;
  const row = await findChannel(channel, signal);
  return { channel: row?.channel ?? channel, row };
}

/** The topic that stores the messages of a channel. */
export async function findTopic(channel: string, signal: AbortSignal): Promise<string | null> {
  if (channel.startsWith("topic:")) return channel.slice("topic:".length);
  const bus = (await visibleBuses(signal)).find(({ name }) => `bus:${name}` === channel);
  return bus?.topic ?? (await findChannel(channel, signal))?.topic ?? null;
}
