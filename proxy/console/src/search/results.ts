// Finds pages, names and messages for the search box.
import { Hourglass, Layers, type LucideIcon, Mail, Server, Users } from "lucide-preact";
import { menu } from "../frame/pages";
import { common, format, href, shownName, texts, useGet, useQuery } from "../kit";
import frameEn from "../texts/frame.en";
import en from "../texts/search.en";
import zh from "../texts/search.zh";

export const t = texts(en, zh);

const LIMIT = 6;
/** Retries and dead letters are newer than their original, which must still be among the results. */
const MATCHES_MAX = 50;
const COPY = /^%(DLQ|RETRY)%([^+]+)/;
const PREFIX = /^(id|key):/;
const ONCE = { refreshMs: 0, delayMs: 100 };

/** This code needs the texts of several areas, so it is not part of the first page. */
const objects = () => import("./objects");

export type Kind = keyof typeof t.kinds;

export interface Result {
  kind: Kind;
  icon: LucideIcon;
  name: string;
  note?: string;
  /** Further words by which it is found. */
  alias?: string;
  /** Whether the servers created the topic or group for their own use. */
  system?: boolean;
  href: string;
}

export function useResults(q: string) {
  const forMessages = PREFIX.test(q);
  const names = useGet("/v1/search", q && !forMessages ? { query: { q, only: "names", limit: LIMIT } } : null, ONCE);
  // This search reads the brokers' indexes, so it waits for a pause in typing.
  const messages = useGet("/v1/search", q ? { query: { q, only: "messages", limit: MATCHES_MAX } } : null, {
    ...ONCE,
    delayMs: 300,
  });
  const wanted = Boolean(q) && !forMessages;
  const whole = useQuery(wanted ? "lists" : null, async (signal) => (await objects()).loadLists(signal), {
    refreshMs: 0,
  });
  const others = useQuery(wanted ? q : null, async (signal) => (await objects()).search(q, LIMIT, signal), ONCE);
  // The servers' own topics and groups repeat the names of users' objects, so they appear only when their name is typed.
  const isWanted = ({ name, system }: { name: string; system: boolean }) =>
    !system || name.startsWith(q) || shownName(name).startsWith(q);
  const { topics = [], groups = [], brokers = [] } = names.data ?? {};

  const named: Result[] = [
    ...findPages(q),
    ...topics.filter(isWanted).map(({ name, messages, system }): Result => {
      const note = messages == null ? undefined : t.messages(messages);
      return { kind: "topic", icon: Layers, name: shownName(name), note, system, href: href(["topics", name]) };
    }),
    ...groups.filter(isWanted).map(({ name, lag, system }): Result => {
      const note = lag == null ? undefined : t.lag(format.count(lag));
      return { kind: "group", icon: Users, name: shownName(name), note, system, href: href(["groups", name]) };
    }),
    ...(others.data?.results ?? []),
    ...matching(whole.data?.results ?? [], q),
    ...brokers.map((name): Result => ({ kind: "broker", icon: Server, name, href: href(["brokers", name]) })),
  ];
  const found = (messages.data?.messages ?? [])
    .toSorted((a, b) => Number(COPY.test(a.topic)) - Number(COPY.test(b.topic)))
    .slice(0, LIMIT)
    .map((message): Result => {
      const { topic, keys, id } = message;
      const [, kind, group = ""] = topic.match(COPY) ?? [];
      const place = kind ? (kind === "DLQ" ? t.deadLetterOf : t.retryOf)(shownName(group)) : shownName(topic);
      const note = `${place} · ${origin(message)}`;
      return { kind: "message", icon: Mail, name: keys || id, note, href: href(["topics", topic], { message: id }) };
    });
  const held = (messages.data?.held ?? []).slice(0, LIMIT).map((message): Result => {
    const { topic, id, state } = message;
    const note = `${t.heldStates[state]} · ${shownName(topic)} · ${origin(message)}`;
    const name = q.replace(PREFIX, "");
    return { kind: "message", icon: Hourglass, name, note, href: href(["topics", topic], { message: id }) };
  });
  const rank = ({ name, system }: Result) =>
    name === q ? 0 : system ? 3 : name.toLowerCase().startsWith(q.toLowerCase()) ? 1 : 2;
  const results = [...named.toSorted((a, b) => rank(a) - rank(b)), ...found, ...held];
  const namesPending = names.loading || others.loading || whole.loading;
  return {
    results,
    pending: namesPending || messages.loading,
    /** Whether the first result is final, so that Enter can open it. */
    settled: (results[0]?.name === q && !names.loading) || (!namesPending && (named.length > 0 || !messages.loading)),
    error: names.error ?? messages.error ?? others.error ?? whole.error,
    /** The kinds of objects whose lists failed. */
    failed: [...(others.data?.failed ?? []), ...(whole.data?.failed ?? [])],
    retry: () => [names, messages, others, whole].map((query) => query.reload()),
    missing: messages.data?.missing ?? names.data?.missing,
    notSearched: messages.data?.topicsNotSearched ?? 0,
  };
}

/** A sender has the port 0 if only its host is known. */
const origin = ({ storedMs, sender }: { storedMs: number; sender: string }) =>
  `${format.time(storedMs)} · ${t.sentBy(sender.replace(/:0$/, ""))}`;

/** The shortest matching names of each kind. */
function matching(all: Result[], q: string): Result[] {
  const found = all.filter(({ name, alias }) => `${name} ${alias ?? ""}`.toLowerCase().includes(q.toLowerCase()));
  return [...new Set(found.map(({ kind }) => kind))].flatMap((kind) =>
    found
      .filter((result) => result.kind === kind)
      .sort((a, b) => a.name.length - b.name.length)
      .slice(0, LIMIT),
  );
}

/** A page is also found by the name of its entry in the menu. */
function findPages(q: string): Result[] {
  const all = menu.flatMap((entry) =>
    entry.pages.map(({ id, icon }): Result => {
      const note = entry.id === id ? undefined : common.entries[entry.id];
      const alias = `${note ?? ""} ${frameEn.entries[entry.id]} ${frameEn.pages[id]}`;
      return { kind: "page", icon, name: common.pages[id], note, alias, href: href([id]) };
    }),
  );
  return all.filter(({ name, alias }) => `${name} ${alias}`.toLowerCase().includes(q.toLowerCase()));
}
