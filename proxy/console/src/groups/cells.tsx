// The parts that the pages of topics and groups share.
import type { ComponentChildren } from "preact";
import { Card, format, Loaded, Notice, type Query } from "../kit";
import { t } from "./texts";

type Value = number | null | undefined;

/** A name that a user chose, which a browser must not translate. */
export function Name({ children }: { children: string }) {
  return <span translate={false}>{children}</span>;
}

/** Zero and unknown values are grey, so that the others stand out. */
export function count(value: Value, show = format.count) {
  return value ? show(value) : <span class="muted">{show(value)}</span>;
}

export const wait = (ms: Value) => count(ms || null, format.duration);

/** The content of a tab. Until its data arrives, a card holds the grey rows or the error. */
export function LoadedTab<T>(props: { query: Query<T>; children: (data: T) => ComponentChildren }) {
  const content = <Loaded rows={8} {...props} />;
  return props.query.data === undefined ? <Card>{content}</Card> : content;
}

/** Names the brokers that report fewer figures, or shows nothing. */
export function Limited({ brokers }: { brokers: string[] }) {
  return brokers.length > 0 ? <Notice>{t.limited(format.list(brokers))}</Notice> : null;
}

/** Turns the protocol's JAVA and V5_2_0 into Java 5.2.0. */
export function sdk({ language, version }: { language?: string | null; version?: string | null }): string {
  const name = language?.replace(/^(?!CPP|PHP|HTTP)([A-Z])([A-Z]+)$/, (_, first, rest) => first + rest.toLowerCase());
  return [name, version?.replace(/^V(?=\d)/, "").replaceAll("_", ".")].filter(Boolean).join(" ");
}

export function Attributes({ attributes, without }: { attributes: Record<string, string>; without?: string[] }) {
  const pairs = Object.entries(attributes)
    .filter(([name]) => !without?.includes(name))
    .map(([name, value]) => `${name}=${value}`);
  return pairs.length > 0 ? <code>{pairs.join(", ")}</code> : <span class="muted">{format.UNKNOWN}</span>;
}
