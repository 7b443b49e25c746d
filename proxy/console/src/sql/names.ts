// Loads the names that the editor offers. A list that cannot be loaded is empty.
import { VISIBLE } from "../editor/suggestions";
import { get } from "../kit";
import { literal } from "./link";
import { query } from "./run";
import type { Source } from "./syntax";
import { textOf } from "./values";

const NAMES_MAX = 50;
const SAMPLES = 50;
const FIELDS_MAX = 200;
const SAMPLE_TIMEOUT_MS = 5000;
const KEEP_MS = 60_000;

/** The names of the topics that contain a text, or of all buses or archives. */
export async function namesOf(kind: string, q: string): Promise<string[]> {
  try {
    if (kind === "archive") return (await get("/v1/archives", VISIBLE)).archives.map(({ name }) => name);
    if (kind !== "topic") return (await get("/v1/buses", VISIBLE)).buses.map(({ name }) => name);
    const { items } = await get("/v1/topics", { query: { q, limit: NAMES_MAX } });
    return items.map(({ name, kafkaName }) => kafkaName ?? name);
  } catch {
    return [];
  }
}

export const fieldsQuery = ({ table, name }: Source, column: string) =>
  `SELECT field.fullkey AS path, field.type, count(*) AS messages
FROM (SELECT ${column} FROM ${table}(${literal(name)}) ORDER BY stored_ms DESC LIMIT ${SAMPLES}) AS m,
  json_tree(m.${column}) AS field
WHERE field.type != 'object' AND field.fullkey NOT GLOB '*[[][1-9]*'
GROUP BY 1, 2 ORDER BY 3 DESC, 1 LIMIT ${FIELDS_MAX}`;

export type Field = { path: string; type: string };

/** Returns a function that finds the fields of a JSON column in the newest messages. It asks once a minute. */
export function fieldFinder() {
  const known = new Map<string, Promise<Field[]>>();
  return (source: Source, column: string): Promise<Field[]> => {
    const sql = fieldsQuery(source, column);
    const found = known.get(sql) ?? loadFields(sql).catch(() => []);
    if (!known.has(sql)) setTimeout(() => known.delete(sql), KEEP_MS);
    known.set(sql, found);
    return found;
  };
}

async function loadFields(sql: string): Promise<Field[]> {
  const { rows } = await query({ sql, timeoutMs: SAMPLE_TIMEOUT_MS }, AbortSignal.timeout(SAMPLE_TIMEOUT_MS));
  // SQLite quotes more keys than its paths require.
  return rows.map(([path, type]) => ({
    path: textOf(path).replace(/\."([\p{L}\p{N}_]+)"/gu, ".$1"),
    type: textOf(type),
  }));
}
