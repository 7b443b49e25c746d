// Finds pages, names and messages for the search box.
import {
  ArrowRightLeft,
  Braces,
  Layers,
  type LucideIcon,
  Mail,
  Server,
  Shield,
  Split,
  Users,
  Workflow,
} from "lucide-preact";
import { pages } from "../frame/pages";
import { can, common, format, get, href, session, texts, useGet, useQuery } from "../kit";
import frameEn from "../texts/frame.en";
import en from "../texts/search.en";
import zh from "../texts/search.zh";

export const t = texts(en, zh);

const LIMIT = 6;
/** Retries and dead letters are newer than their original, which must still be among the results. */
const MATCHES_MAX = 50;
const COPY = /^%(DLQ|RETRY)%([^+]+)/;
const ONCE = { refreshMs: 0, delayMs: 100 };

export interface Result {
  kind: keyof typeof t.kinds;
  icon: LucideIcon;
  name: string;
  note?: string;
  /** Whether the servers created the topic or group for their own use. */
  system?: boolean;
  href: string;
}

export function useResults(q: string) {
  const forMessages = /^(id|key):/.test(q);
  const names = useGet("/v1/search", q && !forMessages ? { query: { q, only: "names", limit: LIMIT } } : null, ONCE);
  // This search reads the brokers' indexes, so it waits for a pause in typing.
  const messages = useGet("/v1/search", q ? { query: { q, only: "messages", limit: MATCHES_MAX } } : null, {
    ...ONCE,
    delayMs: 300,
  });
  const others = useQuery(q && !forMessages ? q : null, (signal) => findOthers(q, signal), ONCE);
  // The servers' own topics and groups repeat the names of users' objects, so they appear only when their name is typed.
  const isWanted = ({ name, system }: { name: string; system: boolean }) => !system || name.startsWith(q);
  const { topics = [], groups = [], brokers = [] } = names.data ?? {};

  const named: Result[] = [
    ...findPages(q),
    ...topics.filter(isWanted).map(({ name, messages, system }): Result => {
      const note = messages == null ? undefined : t.messages(messages);
      return { kind: "topic", icon: Layers, name, note, system, href: href(["topics", name]) };
    }),
    ...groups.filter(isWanted).map(({ name, lag, system }): Result => {
      const note = lag == null ? undefined : t.lag(format.count(lag));
      return { kind: "group", icon: Users, name, note, system, href: href(["groups", name]) };
    }),
    ...(others.data ?? []),
    ...brokers.map((name): Result => ({ kind: "broker", icon: Server, name, href: href(["brokers", name]) })),
  ];
  const found = (messages.data?.messages ?? [])
    .toSorted((a, b) => Number(COPY.test(a.topic)) - Number(COPY.test(b.topic)))
    .slice(0, LIMIT)
    .map((message): Result => {
      const { topic, keys, id, storedMs } = message;
      const [, kind, group = ""] = topic.match(COPY) ?? [];
      const place = kind ? (kind === "DLQ" ? t.deadLetterOf : t.retryOf)(group) : topic;
      const note = `${place} · ${format.dateTime(storedMs)}`;
      return { kind: "message", icon: Mail, name: keys || id, note, href: href(["topics", topic], { message: id }) };
    });
  const rank = ({ name, system }: Result) =>
    name === q ? 0 : system ? 3 : name.toLowerCase().startsWith(q.toLowerCase()) ? 1 : 2;
  const results = [...named.toSorted((a, b) => rank(a) - rank(b)), ...found];
  const namesPending = names.loading || others.loading;
  return {
    results,
    pending: namesPending || messages.loading,
    /** Whether the first result is final, so that Enter can open it. */
    settled: results[0]?.name === q || (!namesPending && (named.length > 0 || !messages.loading)),
    error: names.error ?? messages.error,
    retry: () => [names, messages, others].map((query) => query.reload()),
    missing: messages.data?.missing ?? names.data?.missing,
    notSearched: messages.data?.topicsNotSearched ?? 0,
  };
}

function findPages(q: string): Result[] {
  return pages
    .filter(({ id }) => `${common.pages[id]} ${frameEn.pages[id]}`.toLowerCase().includes(q.toLowerCase()))
    .map(({ id, icon }) => ({ kind: "page", icon, name: common.pages[id], href: href([id]) }));
}

/** Rules, flows, mirrors, subjects and users have their own lists. A list that the user may not read contributes nothing. */
async function findOthers(q: string, signal: AbortSignal): Promise<Result[]> {
  const { features, accessControl } = session.value ?? {};
  const query = { q, limit: LIMIT };
  const rules = async () =>
    (await get("/v1/rules", { query, signal })).items.map(
      ({ name, bus }): Result => ({ kind: "rule", icon: Split, name, note: bus, href: href(["rules", bus, name]) }),
    );
  const whole = { query: { status: false, visible: true }, signal };
  const matching = (all: { name: string }[]) =>
    all
      .map(({ name }) => name)
      .filter((name) => name.toLowerCase().includes(q.toLowerCase()))
      .toSorted((a, b) => a.length - b.length)
      .slice(0, LIMIT);
  const flows = async () =>
    matching((await get("/v1/flows", whole)).flows).map(
      (name): Result => ({ kind: "flow", icon: Workflow, name, href: href(["flows", name]) }),
    );
  const mirrors = async () =>
    matching((await get("/v1/mirrors", whole)).mirrors).map(
      (name): Result => ({ kind: "mirror", icon: ArrowRightLeft, name, href: href(["mirrors", name, "overview"]) }),
    );
  const users = async () =>
    (await get("/v1/users", { query, signal })).items.map(
      ({ name }): Result => ({ kind: "user", icon: Shield, name, href: href(["users", name]) }),
    );
  const subjects = async () =>
    (await get("/v1/subjects", { query, signal })).items.map(
      ({ name }): Result => ({ kind: "subject", icon: Braces, name, href: href(["schemas", name]) }),
    );
  const lists = await Promise.allSettled([
    features?.events ? rules() : [],
    features?.flows ? flows() : [],
    features?.mirrors ? mirrors() : [],
    features?.events ? subjects() : [],
    accessControl && can(["Get", "Cluster"]) ? users() : [],
  ]);
  return lists.flatMap((list) => (list.status === "fulfilled" ? list.value : []));
}
