// The address after `#`: the page, its object, and the filters and selection of the view.
import { computed, signal } from "@preact/signals";
import { shownName } from "../api/names";
import { decode } from "./segment";

export type Params = Record<string, string | number | boolean | null | undefined>;

const address = signal(location.hash);
addEventListener("hashchange", () => {
  address.value = location.hash;
});

/** The decoded segments and parameters of the current address. */
export const route = computed(() => parse(address.value));

function parse(hash: string) {
  const [path = "", ...query] = hash.replace(/^#\/?/, "").split("?");
  return { path: path.split("/").filter(Boolean).map(decode), params: new URLSearchParams(query.join("?")) };
}

/**
 * Builds an address: `href(["topics", name], { q })`. Parameters that are empty or false are omitted. A topic or a
 * group gets its Kafka name.
 */
export function href(path: readonly string[], params: Params = {}): string {
  const isNamed = path[0] === "topics" || path[0] === "groups";
  return join(
    path.map((segment, at) => (isNamed && at === 1 ? shownName(segment) : segment)),
    params,
  );
}

function join(path: readonly string[], params: Params): string {
  const given = Object.entries(params).filter(([, value]) => value != null && value !== "" && value !== false);
  const query = new URLSearchParams(given.map(([name, value]) => [name, String(value)])).toString();
  return `#/${path.map(encodeURIComponent).join("/")}${query && `?${query}`}`;
}

/** Builds the current address with some parameters changed. */
export function hrefWith(changes: Params): string {
  return join(route.value.path, { ...Object.fromEntries(route.value.params), ...changes });
}

/** Opens an address. With `replace`, the browser's history gets no new entry. */
export function go(to: string, { replace = false } = {}) {
  if (replace) location.replace(to);
  else location.hash = to;
  address.value = location.hash;
}

/** Returns a parameter of the address, or "". A component that calls it is rendered again when the address changes. */
export function param(name: string): string {
  return route.value.params.get(name) ?? "";
}

/** Changes parameters of the address. With `push`, the browser's Back button undoes the change. */
export function setParams(changes: Params, { push = false } = {}) {
  go(hrefWith(changes), { replace: !push });
}

/** A parameter of the address, in the form of `useState`. */
export function useParam(name: string, fallback = ""): [string, (value: string | null) => void] {
  return [param(name) || fallback, (value) => setParams({ [name]: value === fallback ? null : value })];
}
