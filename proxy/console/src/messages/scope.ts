// The messages that the browser shows: filter, period, queue, order and columns. All of them are kept in the address.
import { format, param, setParams } from "../kit";
import { filteredPaths, splitPaths, splitTerms } from "./terms";
import { t } from "./texts";

export const PERIODS = { "15m": 900_000, "1h": 3_600_000, "6h": 21_600_000, "24h": 86_400_000, "3d": 259_200_000 };

export const COLUMNS_MAX = 8;

export type Scope = ReturnType<typeof readScope>;

export function readScope() {
  const [q, period] = [param("q"), param("period")];
  const whole = (name: string) => (/^\d+$/.test(param(name)) ? Number(param(name)) : undefined);
  const queue = whole("queue");
  const chosen = splitPaths(param("columns"));
  return {
    q,
    period,
    broker: param("broker") || undefined,
    queue,
    offset: queue === undefined ? undefined : whole("offset"),
    oldestFirst: param("order") === "oldest" && param("live") === "",
    chosen,
    /** A field that the filter tests is always a column. */
    columns: [...new Set([...filteredPaths(q), ...chosen])].slice(0, COLUMNS_MAX),
  };
}

/** The start and the end of a period. Call it when loading, because a relative period ends now. */
export function range(period: string): { fromMs?: number; toMs?: number } {
  if (Object.hasOwn(PERIODS, period)) return { fromMs: Date.now() - PERIODS[period as keyof typeof PERIODS] };
  const [fromMs = 0, toMs = 0] = period.split("-").map(Number);
  return fromMs >= 0 && toMs > fromMs ? { fromMs, toMs } : {};
}

export function periodLabel(period: string): string {
  if (Object.hasOwn(PERIODS, period)) return t.periods[period as keyof typeof PERIODS];
  const { fromMs, toMs } = range(period);
  return toMs === undefined ? t.allTime : `${format.time(fromMs)} – ${format.time(toMs)}`;
}

export function addTerm(term: string) {
  const terms = splitTerms(param("q"));
  if (!terms.includes(term)) setParams({ q: [...terms, term].join(" ") }, { push: true });
}

export function toggleColumn(path: string) {
  const chosen = splitPaths(param("columns"));
  setParams({ columns: (chosen.includes(path) ? chosen.filter((it) => it !== path) : [...chosen, path]).join(",") });
}
