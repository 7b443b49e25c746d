// Loads the rows of the message browser: a search, its further pages, and the live tail that continues it.

import { useEffect, useRef, useState } from "preact/hooks";
import { takeNotices } from "../api/notices";
import { readLines } from "../body/lines";
import { ApiError, get, type Missing, type Schema, send } from "../kit";
import type { Message } from "./message";
import { range, type Scope } from "./scope";

/** A tail keeps this many of the newest rows. */
export const LIVE_ROWS_MAX = 200;
/** A search that has found nothing continues on its own for this long. */
const SEARCH_MS_MAX = 60_000;
const REQUEST_MS_MAX = 30_000;
const DRAW_MS = 250;
const RECONNECT_MS = 3000;

export interface Rows {
  /** In the order of the search. It is undefined until the first answer. */
  items?: Message[];
  /** The last answer of the search. A tail removes it when it drops rows. */
  page?: Schema<"MessagePage">;
  searching: boolean;
  /** The search has left out copies from a topic that the user may not read. */
  hasHidden?: boolean;
  error?: unknown;
  missing?: Missing[];
  /** The counts of the tail, once it is connected. */
  tail?: { received: number; skipped: number };
  /** When the search started. */
  startedMs?: number;
}

type Update = (change: Partial<Rows> | ((rows: Rows) => Partial<Rows>)) => void;

export function useMessages(topic: string, scope: Scope, live: boolean, revision: number, isArchive = false) {
  const source = { topic, isArchive };
  const [rows, setRows] = useState<Rows>({ searching: true });
  const [attempt, setAttempt] = useState(0);
  const visible = useVisible();
  const task = useRef<AbortController | undefined>(undefined);
  const shown = useRef({ subject: "", attempt, live, query: {} as Query }).current;
  const subject = JSON.stringify([
    topic,
    scope.q,
    scope.period,
    scope.broker,
    scope.queue,
    scope.offset,
    scope.oldestFirst,
  ]);
  const key = JSON.stringify([subject, scope.columns, revision]);
  const lastKey = useRef(key);

  /** Runs one task at a time. A task that was replaced can no longer change the rows. */
  const start = (run: (update: Update, signal: AbortSignal) => Promise<void>) => {
    task.current?.abort();
    const own = new AbortController();
    task.current = own;
    const update: Update = (change) => {
      if (!own.signal.aborted) setRows((old) => ({ ...old, ...(typeof change === "function" ? change(old) : change) }));
    };
    update({ searching: true, error: undefined });
    run(update, own.signal).catch((error) => update({ searching: false, error }));
  };
  const stop = () => {
    task.current?.abort();
    setRows((old) => ({ ...old, items: old.items ?? [], searching: false }));
  };

  useEffect(() => {
    // The rows stay when the user stops a tail to look at them.
    const stopped = shown.live && !live && lastKey.current === key && shown.attempt === attempt && rows.items;
    if (shown.subject !== subject) setRows({ searching: true });
    Object.assign(shown, { subject, attempt, live });
    lastKey.current = key;
    if (stopped || (live && !visible)) return () => task.current?.abort();
    const { q, broker, queue, offset } = scope;
    shown.query = {
      q,
      broker,
      queue,
      fields: scope.columns.join(","),
      ...(!live && { offset, ...range(scope.period) }),
      order: scope.oldestFirst ? "oldest" : undefined,
    };
    start((update, signal) => (live ? follow : search)(source, shown.query, update, signal));
    return () => task.current?.abort();
  }, [key, attempt, live, live && visible]);

  return {
    ...rows,
    stop,
    reload: () => setAttempt((count) => count + 1),
    further: () =>
      start((update, signal) => search(source, { ...shown.query, after: rows.page?.next ?? "" }, update, signal)),
  };
}

type Query = Partial<
  Record<"q" | "broker" | "fields" | "after", string> &
    Record<"queue" | "offset" | "fromMs" | "toMs", number> & { order: "oldest" }
>;

type Source = { topic: string; isArchive: boolean };

async function searchOnce({ topic, isArchive }: Source, query: Query, update: Update, signal: AbortSignal) {
  const startedMs = Date.now();
  const limited = AbortSignal.any([signal, AbortSignal.timeout(REQUEST_MS_MAX)]);
  const page = await (isArchive
    ? get("/v1/archives/{archive}/messages", { path: { archive: topic }, query, signal: limited })
    : get("/v1/topics/{topic}/messages", { path: { topic }, query, signal: limited }));
  update((old) => ({
    page,
    hasHidden: page.hasHidden || (Boolean(query.after) && old.hasHidden),
    missing: page.missing,
    items: query.after ? [...(old.items ?? []), ...page.items] : page.items,
    ...(!query.after && { startedMs, tail: undefined }),
  }));
  return page;
}

async function search(source: Source, query: Query, update: Update, signal: AbortSignal) {
  const deadline = Date.now() + SEARCH_MS_MAX;
  let page = await searchOnce(source, query, update, signal);
  while (page.next && page.items.length === 0 && Date.now() < deadline) {
    page = await searchOnce(source, { ...query, after: page.next }, update, signal);
  }
  update({ searching: false });
}

/** Shows the newest messages and then each new one. After a lost connection it starts again, so no gap is hidden. */
async function follow(source: Source, query: Query, update: Update, signal: AbortSignal) {
  while (!signal.aborted) {
    try {
      const { newest } = await searchOnce(source, query, update, signal);
      const options = { path: { topic: source.topic }, query: { ...query, after: newest }, signal };
      const response = await send("GET", "/v1/topics/{topic}/tail", options);
      update({ searching: false, error: undefined, tail: { received: 0, skipped: 0 } });
      await readTail(response, update);
    } catch (error) {
      if (error instanceof ApiError && error.status >= 400 && error.status < 500) throw error;
      update({ searching: false, error: error instanceof ApiError ? error : lostConnection() });
    }
    await new Promise((resolve) => setTimeout(resolve, RECONNECT_MS));
  }
}

const lostConnection = () => new ApiError("", 0, "console.unreachable");

async function readTail(response: Response, update: Update) {
  const counts = { received: 0, skipped: 0 };
  let fresh: Message[] = [];
  let missing: Missing[] = [];
  let changed = false;
  const draw = () => {
    if (!changed) return;
    const [added, tail] = [fresh.reverse(), { ...counts }];
    [fresh, changed] = [[], false];
    update(({ items = [], page }) => {
      const known = new Set(items.map((it) => it.position));
      const all = [...added.filter((it) => !known.has(it.position)), ...items];
      return { tail, missing, items: all.slice(0, LIVE_ROWS_MAX), page: all.length > LIVE_ROWS_MAX ? undefined : page };
    });
  };
  const timer = setInterval(draw, DRAW_MS);
  try {
    for await (const lines of readLines(response.body as ReadableStream<Uint8Array>)) {
      for (const text of lines.filter(Boolean)) {
        const line: Schema<"TailLine"> & { error?: string; code?: string; values?: Record<string, unknown> } =
          takeNotices(JSON.parse(text));
        if (line.error) throw new ApiError(line.error, 503, line.code, line.values);
        if (line.message) counts.received += 1;
        if (line.message) fresh.push(line.message);
        else missing = line.missing ?? [];
        counts.skipped += line.skipped ?? 0;
        changed = true;
      }
    }
    throw lostConnection();
  } finally {
    clearInterval(timer);
    draw();
  }
}

/** Browsers allow six connections to a host for all tabs together, so a hidden tab closes its stream. */
function useVisible(): boolean {
  const [visible, setVisible] = useState(!document.hidden);
  useEffect(() => {
    const change = () => setVisible(!document.hidden);
    document.addEventListener("visibilitychange", change);
    return () => document.removeEventListener("visibilitychange", change);
  }, []);
  return visible;
}
