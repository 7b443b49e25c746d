// The state of a list that the server filters, sorts and pages.
import { useState } from "preact/hooks";
import { param, setParams } from "../frame/router";
import { sortRows } from "../kit/Table";
import { type Query, useQuery } from "./query";

export interface ListPage<Item> {
  items: Item[];
  next?: string | null;
  total?: number | null;
  missing?: readonly Missing[];
}

/** A broker that did not answer. */
export type Missing = string | { broker: string };

export interface ListParameters {
  q?: string;
  /** A field, with `-` before it for descending order. */
  sort?: string;
  after?: string;
  limit: number;
}

export interface PagedList<Page> extends Query<Page> {
  q: string;
  setQ: (q: string) => void;
  sort: string;
  setSort: (sort: string) => void;
  /** The number of rows on earlier pages, unless the page was opened from a link. */
  skipped: number | undefined;
  previous?: () => void;
  next?: () => void;
}

/** Loads one page of a list. The parameters `q`, `sort` and `after` are kept in the address. */
export function usePagedList<Page extends ListPage<unknown>>(
  key: unknown,
  load: (parameters: ListParameters, signal: AbortSignal) => Promise<Page>,
  { sort: defaultSort = "", limit = 50, refreshMs }: { sort?: string; limit?: number; refreshMs?: number } = {},
): PagedList<Page> {
  const [q, sort, after] = [param("q"), param("sort") || defaultSort, param("after")];
  // For each cursor, the cursor of the page before it and the number of rows before it.
  const [trail] = useState(() => new Map<string, { before: string; skipped: number | undefined }>());
  const parameters = { q: q || undefined, sort: sort || undefined, after: after || undefined, limit };
  const query = useQuery([key, parameters], (signal) => load(parameters, signal), {
    keep: true,
    delayMs: q ? 120 : 0,
    refreshMs,
  });
  const skipped = after ? trail.get(after)?.skipped : 0;
  const { next: cursor, items = [] } = query.data ?? {};
  const forward = (to: string) => {
    if (query.loading) return;
    trail.set(to, { before: after, skipped: skipped === undefined ? undefined : skipped + items.length });
    setParams({ after: to });
  };
  return {
    ...query,
    q,
    sort,
    skipped,
    setQ: (q) => setParams({ q, after: null }),
    setSort: (sort) => setParams({ sort: sort === defaultSort ? null : sort, after: null }),
    previous: after ? () => setParams({ after: trail.get(after)?.before }) : undefined,
    next: cursor ? () => forward(cursor) : undefined,
  };
}

type SortKeys<Item> = { name: (item: Item) => string } & Record<
  string,
  (item: Item) => string | number | null | undefined
>;

/** Filters, sorts and pages in the browser, for a route that returns its whole list. */
export function pageOf<Item>(all: readonly Item[], parameters: ListParameters, keys: SortKeys<Item>): ListPage<Item> {
  const { q = "", sort = "name", limit } = parameters;
  const matching = all.filter((item) => keys.name(item).toLowerCase().includes(q.toLowerCase()));
  const start = Number(parameters.after) || 0;
  const items = sortRows(matching, sort, keys).slice(start, start + limit);
  return { items, total: matching.length, next: start + limit < matching.length ? String(start + limit) : undefined };
}
