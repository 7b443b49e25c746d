// Hooks that load data, refresh it while the tab is visible, and run changes.
import { useEffect, useRef, useState } from "preact/hooks";
import { ApiError, type RequestOptions, request } from "./http";
import type { Answer, Options, Route } from "./routes";
import { countOwnChange, isConfirming } from "./versions";

const REFRESH_MS = 5000;
const TIMEOUT_MS = 20_000;

export interface Query<T> {
  /** The last successful result. It remains when a refresh fails. */
  data: T | undefined;
  error: unknown;
  /** Whether the first result for the current key is pending. */
  loading: boolean;
  /** The time at which `data` arrived. */
  updatedMs: number | undefined;
  reload: () => void;
}

export interface QueryOptions {
  /** The pause between loads, 5 seconds by default. With 0, the data is loaded again only by `reload`. */
  refreshMs?: number;
  /** Keeps the result of the previous key until the new one arrives, so that a list does not flicker while typing. */
  keep?: boolean;
  /** Waits this long after a change of the key. */
  delayMs?: number;
}

const refreshers = new Set<() => void>();

/** Refreshes every query that refreshes periodically. `useAction` and `ActionDialog` call it after a change. */
export function refreshAll() {
  for (const refresh of refreshers) refresh();
}

document.addEventListener("visibilitychange", () => document.hidden || refreshAll());

/** Loads a value, and loads it again when `key` (any JSON value) changes. With the key null, nothing is loaded. */
export function useQuery<T>(
  key: unknown,
  load: (signal: AbortSignal) => Promise<T>,
  { refreshMs = REFRESH_MS, keep = false, delayMs = 0 }: QueryOptions = {},
): Query<T> {
  const id = key === null ? null : JSON.stringify(key);
  const [state, setState] = useState<{ id?: string; data?: T; error?: unknown; updatedMs?: number }>({});
  const current = useRef({ load, run: () => {} }).current;
  current.load = load;

  useEffect(() => {
    if (id === null) return;
    let timer: number;
    let running: AbortController | undefined;
    const run = async () => {
      clearTimeout(timer);
      running?.abort();
      const own = new AbortController();
      running = own;
      try {
        const data = await current.load(AbortSignal.any([own.signal, AbortSignal.timeout(TIMEOUT_MS)]));
        if (!own.signal.aborted) setState({ id, data, updatedMs: Date.now() });
      } catch (error) {
        // The figures of an object that no longer exists are not worth keeping.
        const gone = error instanceof ApiError && error.status === 404;
        // The page stays below a dialog, which would otherwise close and lose its input. The dialog reports the conflict.
        const stays = gone && refreshMs > 0 && isConfirming();
        const failed = (old: typeof state) => (old.id === id && !gone ? { ...old, error } : { id, error });
        if (!own.signal.aborted) setState((old) => (stays && old.id === id && old.data ? old : failed(old)));
      }
      if (refreshMs > 0 && !own.signal.aborted) timer = setTimeout(() => document.hidden || run(), refreshMs);
    };
    current.run = run;
    if (delayMs > 0) timer = setTimeout(run, delayMs);
    else run();
    if (refreshMs > 0) refreshers.add(run);
    return () => {
      current.run = () => {};
      refreshers.delete(run);
      clearTimeout(timer);
      running?.abort();
    };
  }, [id, refreshMs]);

  const fresh = state.id === id;
  const shown = fresh || (keep && id !== null);
  return {
    data: shown ? state.data : undefined,
    error: fresh ? state.error : undefined,
    loading: id !== null && !fresh,
    updatedMs: shown ? state.updatedMs : undefined,
    reload: () => void current.run(),
  };
}

/** Loads a GET route with `useQuery`. With the parameters null, nothing is loaded. */
export function useGet<P extends Route<"get">>(route: P, parameters?: Options<P> | null, options?: QueryOptions) {
  const load = (signal: AbortSignal) => request<Answer<P>>("GET", route, { ...(parameters as RequestOptions), signal });
  return useQuery(parameters === null ? null : [route, parameters], load, options);
}

export interface Action<Arguments extends unknown[], T> {
  /** Runs the change. It never throws: after a failure it returns undefined and sets `error`. */
  run: (...values: Arguments) => Promise<T | undefined>;
  busy: boolean;
  error: unknown;
}

/** Wraps a change: it runs once at a time, keeps its error, and refreshes the page's data afterwards. */
export function useAction<Arguments extends unknown[], T>(
  change: (...values: Arguments) => Promise<T>,
): Action<Arguments, T> {
  const [state, setState] = useState<{ busy: boolean; error?: unknown }>({ busy: false });
  const running = useRef(false);
  const run = async (...values: Arguments) => {
    if (running.current) return undefined;
    running.current = true;
    setState({ busy: true });
    try {
      const result = await change(...values);
      countOwnChange();
      setState({ busy: false });
      return result;
    } catch (error) {
      setState({ busy: false, error });
      return undefined;
    } finally {
      running.current = false;
      refreshAll();
    }
  };
  return { run, busy: state.busy, error: state.error };
}
