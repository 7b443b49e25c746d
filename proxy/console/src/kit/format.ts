// Numbers and times as text. An unknown value is a dash, never 0.
import { signal } from "@preact/signals";
import { locale } from "../frame/preferences";
import { t } from "../texts";

type Value = number | null | undefined;

export const UNKNOWN = "–";

const known = (show: (value: number) => string) => (value: Value) =>
  value == null || !Number.isFinite(value) ? UNKNOWN : show(value);

const formats = new Map<string, Intl.NumberFormat>();
function number(value: number, options: Intl.NumberFormatOptions = {}): string {
  const key = locale.value + JSON.stringify(options);
  const format = formats.get(key) ?? new Intl.NumberFormat(locale.value, options);
  formats.set(key, format);
  return format.format(value);
}

/** An exact count or offset: 41,286. */
export const count = known((value) => number(value, { maximumFractionDigits: 0 }));

/** Three digits: 48.2k. */
export const compact = known((value) => {
  if (value > 0 && value < 0.01) return "<0.01";
  const digits = Math.abs(value) < 1 ? { maximumFractionDigits: 2 } : { maximumSignificantDigits: 3 };
  return number(value, { notation: "compact", ...digits }).replace("K", "k");
});

/** 48.2k/s. */
export const rate = known((value) => compact(value) + t.units.perSecond);

/** A share between 0 and 1: 84%. A share below 1 is never shown as 100%. */
export const percent = known((share) => {
  const digits = share > 0.99 && share < 1 ? 1 : 0;
  return number(digits ? Math.min(share, 0.999) : share, { style: "percent", maximumFractionDigits: digits });
});

/** 51 MiB. */
export const bytes = known((value) => {
  const power = Math.min(5, Math.max(0, Math.floor(Math.log2(Math.max(value, 1)) / 10)));
  const scaled = value / 1024 ** power;
  const digits = number(scaled, { maximumFractionDigits: power > 0 && scaled < 10 ? 1 : 0 });
  return `${digits} ${[t.units.bytes, "KiB", "MiB", "GiB", "TiB", "PiB"][power]}`;
});

/** Milliseconds in the largest unit that fits: 640 ms, 14 min, 1.5 h. */
export const duration = known((ms) => {
  const units = [
    [86_400_000, t.units.d, 2],
    [3_600_000, t.units.h, 1],
    [60_000, t.units.min, 1],
    [1000, t.units.s, 1],
  ] as const;
  const [size, unit] = units.find(([size, , least]) => ms >= size * least) ?? [1, t.units.ms];
  return `${number(ms / size, { maximumFractionDigits: size > 1 && ms < size * 10 ? 1 : 0 })} ${unit}`;
});

let ticker: ReturnType<typeof setInterval> | undefined;
/** Changes each second while a visible component reads it. */
const second = signal(0, {
  watched() {
    ticker = setInterval(() => document.hidden || this.value++, 1000);
  },
  unwatched: () => clearInterval(ticker),
});

/** A time relative to now: 3 min ago, in 8 s. A component that shows it renders again each second. */
export const relative = known((ms) => {
  second.value;
  const seconds = Math.round((ms - Date.now()) / 1000);
  if (seconds === 0) return t.justNow;
  const whole = Math.abs(seconds) < 60 ? Math.abs(seconds) * 1000 : Math.round(Math.abs(seconds) / 60) * 60_000;
  return (seconds < 0 ? t.ago : t.later)(duration(whole));
});

const pad = (value: number, width = 2) => String(value).padStart(width, "0");

/** 2026-03-14, in the browser's time zone. */
export const date = known((ms) => {
  const at = new Date(ms);
  return `${at.getFullYear()}-${pad(at.getMonth() + 1)}-${pad(at.getDate())}`;
});

/** 14:31:48, in the browser's time zone. */
export const clock = known((ms) => {
  const at = new Date(ms);
  return `${pad(at.getHours())}:${pad(at.getMinutes())}:${pad(at.getSeconds())}`;
});

/** The time of day, with the date unless it is today. Name the zone in the column's title. */
export const time = known((ms) => (date(ms) === date(Date.now()) ? clock(ms) : `${date(ms)} ${clock(ms)}`));

/** 2026-03-14 14:31:48 UTC+1. */
export const dateTime = known((ms) => `${date(ms)} ${clock(ms)} ${zone(ms)}`);

/** The fraction of a second: .558. */
export const millis = (ms: number) => `.${pad(new Date(ms).getMilliseconds(), 3)}`;

/** The browser's time zone: UTC+1. */
export function zone(ms = Date.now()): string {
  const east = -new Date(ms).getTimezoneOffset();
  const [hours, minutes] = [Math.floor(Math.abs(east) / 60), Math.abs(east) % 60];
  return east === 0 ? "UTC" : `UTC${east > 0 ? "+" : "-"}${hours}${minutes ? `:${pad(minutes)}` : ""}`;
}

/** a, b, and c. */
export const list = (items: readonly string[]) => new Intl.ListFormat(locale.value).format(items);

/** A count with an English noun: 1 queue, 12 queues. */
export const plural = (value: number, one: string, many = `${one}s`) => `${count(value)} ${value === 1 ? one : many}`;

/** Begins a text with a capital letter. */
export const sentence = (text: string) => text.charAt(0).toUpperCase() + text.slice(1);
