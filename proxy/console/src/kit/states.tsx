// The states of loaded data: loading, failed, outdated, incomplete and empty.
import { CircleAlert, CircleCheck, Info, Lock, type LucideIcon, TriangleAlert } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { useEffect, useState } from "preact/hooks";
import { ApiError } from "../api/http";
import type { Missing } from "../api/list";
import type { Query } from "../api/query";
import { t } from "../texts";
import { errorText } from "../texts/errors";
import { Button, classes } from "./Button";
import { Command } from "./Command";
import * as format from "./format";
import { Status, type Tone } from "./marks";

/** Shows a query's data, or grey rows while it loads. After a failed refresh, the old data stays, dimmed. */
export function Loaded<T>(props: { query: Query<T>; rows?: number; children: (data: T) => ComponentChildren }) {
  const { data, error, reload, updatedMs } = props.query;
  if (data === undefined && error instanceof ApiError && error.code === "forbidden") {
    return <Empty icon={Lock}>{errorText(error)}</Empty>;
  }
  if (data === undefined) return error ? <ErrorNote error={error} retry={reload} /> : <Skeleton rows={props.rows} />;
  return (
    <>
      {error ? <ErrorNote error={error} retry={reload} note={t.stale(format.relative(updatedMs))} /> : null}
      <div class={classes("contents", Boolean(error) && "stale")}>{props.children(data)}</div>
    </>
  );
}

/** Grey rows, which appear after 200 ms. */
export function Skeleton({ rows = 5 }: { rows?: number }) {
  return (
    <div class="skeleton" role="progressbar" aria-label={t.loading}>
      {Array.from({ length: rows }, (_, index) => (
        <span key={index} />
      ))}
    </div>
  );
}

/** Shows an error, or nothing if there is none. */
export function ErrorNote({ error, retry, note }: { error: unknown; retry?: () => void; note?: string }) {
  if (!error) return null;
  const action = retry && (
    <Button compact onClick={retry}>
      {t.tryAgain}
    </Button>
  );
  return (
    <Notice tone="bad" action={action}>
      {errorText(error)} {note && <span class="muted">{note}</span>}
    </Notice>
  );
}

/** A sentence on a coloured ground, with an optional button. */
export function Notice(props: { tone?: Tone; action?: ComponentChildren; children: ComponentChildren }) {
  const Icon = props.tone ? { good: CircleCheck, warn: TriangleAlert, bad: CircleAlert }[props.tone] : Info;
  return (
    <div class={classes("notice", props.tone)} role={props.tone === "bad" ? "alert" : undefined}>
      <Icon class="icon" aria-hidden="true" />
      <div class="grow">{props.children}</div>
      {props.action}
    </div>
  );
}

/** Names the brokers that did not answer, or shows nothing. */
export function MissingBrokers({ missing }: { missing: readonly Missing[] | undefined }) {
  if (!missing?.length) return null;
  const names = new Set(missing.map((entry) => (typeof entry === "string" ? entry : entry.broker)));
  return <Notice tone="warn">{t.missing(format.list([...names]))}</Notice>;
}

/** One sentence on what would be here, one button, and the command. */
export function Empty(props: {
  icon?: LucideIcon;
  action?: ComponentChildren;
  command?: string;
  children: ComponentChildren;
}) {
  return (
    <div class="empty">
      {props.icon && <props.icon class="icon" aria-hidden="true" />}
      <p>{props.children}</p>
      {props.action}
      {props.command && <Command text={props.command} bare />}
    </div>
  );
}

/** "Updated 2 s ago", for the heading of a page. */
export function Freshness({ query }: { query: Query<unknown> }) {
  if (query.updatedMs === undefined) return null;
  return (
    <span class="muted small freshness">
      <Status tone={query.error ? "bad" : "good"}>{t.updated(format.relative(query.updatedMs))}</Status>
    </span>
  );
}

/** Returns the current time, and renders the component again at each interval. */
export function useNow(intervalMs = 1000): number {
  const [, tick] = useState(0);
  useEffect(() => {
    const timer = setInterval(() => tick(Date.now()), intervalMs);
    return () => clearInterval(timer);
  }, [intervalMs]);
  return Date.now();
}
