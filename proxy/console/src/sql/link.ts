// Queries that are built from names, and the link to them from other pages.
import { shownName } from "../api/names";
import { href } from "../frame/router";

/** A string literal. */
export const literal = (text: string) => `'${text.replaceAll("'", "''")}'`;

export function newestQuery(table: "topic" | "bus" | "archive", name: string): string {
  const columns = table === "topic" ? "tag, keys, text" : "type, source, subject, data";
  return `SELECT stored_ms, ${columns}\nFROM ${table}(${literal(shownName(name))})\nORDER BY stored_ms DESC LIMIT 100`;
}

export const sqlHref = (table: "topic" | "bus" | "archive", name: string) =>
  href(["sql"], { q: newestQuery(table, name) });
