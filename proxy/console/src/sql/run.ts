// Runs a query, and collects the lines of its result.

import { useEffect, useRef, useState } from "preact/hooks";
import { takeNotices } from "../api/notices";
import { readLines } from "../body/lines";
import { parse } from "../editor/json";
import { ApiError, type Schema, send } from "../kit";
import type { ResultColumn, Row } from "./values";

export const ROWS_MAX = 10_000;
/** Rows can be large, and the page holds all of them. */
export const RESULT_CHARACTERS_MAX = 128 << 20;

export type SqlRequest = Schema<"SqlRequest">;

export interface Result {
  columns: readonly ResultColumn[];
  rows: readonly Row[];
  progress?: Schema<"SqlProgress">;
  /** Without it, the rows are incomplete. */
  done?: Schema<"SqlSummary">;
}

export interface Run extends Result {
  /** Differs for each run. */
  id: number;
  request: SqlRequest;
  state: "running" | "done" | "cancelled" | "failed";
  error?: unknown;
}

type Line = Omit<Schema<"SqlLine">, "rows"> & { error?: string; code?: string; values?: Record<string, unknown> };

/** Returns a complete result, or throws. `onChange` gets the part that has arrived. */
export async function query(body: SqlRequest, signal: AbortSignal, onChange?: (part: Result) => void): Promise<Result> {
  const response = await send("POST", "/v1/sql", { body, signal });
  let result: Result = { columns: [], rows: [] };
  let characters = 0;
  try {
    for await (const lines of readLines(response.body as ReadableStream<Uint8Array>)) {
      for (const text of lines.filter(Boolean)) {
        characters += text.length;
        if (characters > RESULT_CHARACTERS_MAX) throw new ApiError("", 0, "console.resultTooLarge");
        result = withLine(result, text);
        if (result.done) return result;
      }
      onChange?.(result);
    }
  } catch (error) {
    // Other errors come from a broken connection, or from a line that it has cut off.
    if (error instanceof ApiError) throw error;
  }
  throw new ApiError("", 0, "console.resultCut");
}

function withLine(result: Result, text: string): Result {
  if (text.startsWith('{"rows"')) {
    return { ...result, rows: result.rows.concat((parse(text) as unknown as { rows: Row[] }).rows) };
  }
  const { error, code, values, columns, progress, done }: Line = takeNotices(JSON.parse(text));
  if (error !== undefined) throw new ApiError(error, 200, code, values);
  return {
    ...result,
    columns: columns ?? result.columns,
    progress: progress ?? result.progress,
    done: done ?? undefined,
  };
}

/** Runs one query at a time. Starting another one, or leaving the page, cancels it. */
export function useRun() {
  const [run, setRun] = useState<Run>();
  const current = useRef<{ id: number; controller?: AbortController }>({ id: 0 }).current;
  useEffect(() => () => current.controller?.abort(), []);
  const start = (request: SqlRequest) => {
    current.controller?.abort();
    current.controller = new AbortController();
    const [id, { signal }] = [++current.id, current.controller];
    const update = (changes: Partial<Run>) => setRun((old) => (old?.id === id ? { ...old, ...changes } : old));
    setRun({ id, request, state: "running", columns: [], rows: [] });
    query({ ...request, limit: ROWS_MAX }, signal, update).then(
      (result) => update({ ...result, state: "done" }),
      (error) => update(signal.aborted ? { state: "cancelled" } : { state: "failed", error }),
    );
  };
  return { run, start, cancel: () => current.controller?.abort() };
}

/** The place of an error in the text of its query. Both numbers start at 1. */
export function placeOf(error: unknown): { line: number; column: number } | undefined {
  const { line, column } = error instanceof ApiError ? error.values : ({} as Record<string, unknown>);
  return typeof line === "number" && typeof column === "number" ? { line, column } : undefined;
}
