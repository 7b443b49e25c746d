// Sends requests to the HTTP API and turns every failure into an ApiError.

import { signal } from "@preact/signals";
import { learnNames } from "./kafkaNames";
import { NOTICES_HEADER, takeNotices } from "./notices";
import { condition, versionIn, withVersion } from "./versions";

const TIMEOUT_MS = 30_000;

export type Method = "GET" | "POST" | "PUT" | "PATCH" | "DELETE";
export type QueryValues = Record<string, string | number | boolean | readonly string[] | null | undefined>;

export interface RequestOptions {
  /** Values for the `{name}` parts of the path. */
  path?: Record<string, string | number>;
  /** Parameters that are null, undefined or empty are omitted. A list repeats its parameter. */
  query?: QueryValues;
  /** A value that is sent as JSON. */
  body?: unknown;
  /** A body that is sent unchanged. */
  raw?: BodyInit;
  headers?: Record<string, string>;
  /** The version that the object must have. In an `ActionDialog`, the version of its dry run takes precedence. */
  version?: string;
  /** The object must not exist. */
  isNew?: boolean;
  /** A request with a signal has no time limit of its own. */
  signal?: AbortSignal;
  /** Keeps numbers that JavaScript would change, such as 19.90, as `JSON.rawJSON` values. */
  exact?: boolean;
}

export class ApiError extends Error {
  constructor(
    message: string,
    /** The HTTP status, or 0 if no response arrived. */
    readonly status: number,
    readonly code = "",
    readonly values: Record<string, unknown> = {},
  ) {
    super(message);
  }
}

/** Counts the responses with status 401, so that the frame can ask for a new sign-in. */
export const refusals = signal(0);

/** Returns the address of a route. It is based on the page's address, so it works behind a path prefix. */
export function apiUrl(route: string, { path = {}, query = {} }: RequestOptions = {}): string {
  const filled = route.replace(/\{(\w+)\}/g, (_, name) => encodeURIComponent(path[name] ?? ""));
  const url = new URL(`..${filled}`, document.baseURI);
  for (const [name, value] of Object.entries(query)) {
    for (const one of [value].flat()) if (one != null && one !== "") url.searchParams.append(name, String(one));
  }
  return url.href.replaceAll("+", "%20");
}

/** Sends a request and returns the response if its status is a success. */
export async function send(method: Method, route: string, options: RequestOptions = {}): Promise<Response> {
  const json = options.body !== undefined;
  const url = apiUrl(route, options);
  const { tag, answered } = condition(method, route, new URL(url), options.version);
  let response: Response;
  try {
    response = await fetch(url, {
      method,
      headers: {
        "x-ferromq": "console",
        ...NOTICES_HEADER,
        ...(json && { "content-type": "application/json" }),
        ...(options.isNew ? { "if-none-match": "*" } : tag && { "if-match": tag }),
        ...options.headers,
      },
      body: json ? JSON.stringify(options.body) : options.raw,
      signal: options.signal ?? AbortSignal.timeout(TIMEOUT_MS),
      cache: "no-store",
    });
  } catch (error) {
    throw asApiError(error);
  }
  answered(response);
  if (response.ok) return response;
  if (response.status === 401 && route !== "/v1/sign-in") refusals.value++;
  const answer = takeNotices(await response.json().catch(() => null));
  if (typeof answer?.error === "string") throw new ApiError(answer.error, response.status, answer.code, answer.values);
  throw new ApiError(`HTTP ${response.status}`, response.status, "console.status", { status: response.status });
}

/** Sends a request and parses its JSON response. Prefer `get`, `post`, `put` and `del`, which check the types. */
export async function request<T>(method: Method, route: string, options: RequestOptions = {}): Promise<T> {
  const response = await send(method, route, options);
  const text = await response.text().catch((error) => Promise.reject(asApiError(error)));
  const answer = text === "" ? undefined : takeNotices(JSON.parse(text, options.exact ? keepNumber : undefined));
  learnNames(route, answer);
  return withVersion(answer, versionIn(route, response));
}

function keepNumber(_key: string, value: unknown, context?: { source?: string }): unknown {
  const { rawJSON } = JSON as { rawJSON?: (text: string) => unknown };
  const source = context?.source;
  return typeof value === "number" && source && source !== String(value) && rawJSON ? rawJSON(source) : value;
}

function asApiError(error: unknown): unknown {
  const name = error instanceof Error ? error.name : "";
  if (name === "AbortError") return error;
  return new ApiError(String(error), 0, name === "TimeoutError" ? "console.timeout" : "console.unreachable");
}
