// Completes keywords, tables, columns, functions, the names of topics, buses and archives, and the fields of messages.
import {
  type Completion,
  type CompletionSource,
  insertCompletionText,
  startCompletion,
} from "@codemirror/autocomplete";
import type { Schema } from "../kit";
import { literal } from "./link";
import { fieldFinder, namesOf } from "./names";
import { KEYWORDS, sourcesOf, spotAt } from "./syntax";
import { t } from "./texts";

type SqlSchema = Schema<"SqlSchema">;

/** Each source costs a query. */
const SAMPLED_SOURCES_MAX = 4;
const STRING_END = /^[^\s',)]*'/;
const WORD = /^[\p{L}\p{N}_]*$/u;

/** Words, names and fields have separate sources, so that words do not wait for the server. */
export function completions(schema: () => SqlSchema | undefined): CompletionSource[] {
  const tables = () => schema()?.tables ?? [];
  const words: CompletionSource = ({ state, pos, explicit }) => {
    const sql = state.doc.toString();
    const spot = spotAt(sql, pos);
    if (spot?.kind !== "word" || (spot.from === pos && !explicit)) return null;
    const options = spot.isTable
      ? tables().map(tableOption)
      : [...wordOptions(sql, schema()), ...keywordOptions(sql[spot.from])];
    return { from: spot.from, options, validFor: WORD };
  };
  const names: CompletionSource = async ({ state, pos }) => {
    const spot = spotAt(state.doc.toString(), pos);
    const table = spot?.kind === "argument" && tables().find(({ name }) => name === spot.table);
    if (!table) return null;
    const found = await namesOf(table.argument, state.sliceDoc(spot.from, pos));
    return { from: spot.from, options: found.map((label) => ({ label, apply: closing("')") })) };
  };
  const fieldsOf = fieldFinder();
  const fields: CompletionSource = async ({ state, pos, explicit }) => {
    const sql = state.doc.toString();
    const spot = spotAt(sql, pos);
    if (!spot || spot.kind === "argument") return null;
    if (spot.kind === "word" && (spot.isTable || (spot.from === pos && !explicit) || sql[spot.from - 1] === "."))
      return null;
    const wanted = spot.kind === "path" ? [spot.column] : ["body", "data"];
    // An open string would hide the tables after it.
    const others = spot.kind === "path" ? sql.slice(0, spot.from - 1) + sql.slice(pos).replace(STRING_END, "") : sql;
    const sampled = sourcesOf(others).flatMap((source) => {
      const columns = tables().find(({ name }) => name === source.table)?.columns ?? [];
      return columns
        .filter(({ name, type }) => type === "json" && wanted.includes(name))
        .map(({ name }) => ({ source, name }));
    });
    const options = new Map<string, Completion>();
    for (const { source, name } of sampled.slice(0, SAMPLED_SOURCES_MAX)) {
      for (const { path, type } of await fieldsOf(source, name)) {
        const whole = `${name} ->> ${literal(path)}`;
        const option = { label: path.replace(/^\$\.?/, "") || path, detail: whole, apply: whole };
        options.set(whole, spot.kind === "path" ? { label: path, detail: type, apply: closing("'") } : option);
      }
    }
    return { from: spot.from, options: [...options.values()], validFor: spot.kind === "path" ? /^[^']*$/ : WORD };
  };
  return [words, names, fields];
}

function wordOptions(sql: string, { tables, functions }: SqlSchema = { tables: [], functions: [] }): Completion[] {
  const sources = sourcesOf(sql);
  const used = tables.filter(({ name }) => sources.some(({ table }) => table === name));
  const columns = (used.length > 0 ? used : tables).toReversed().flatMap((table) => table.columns);
  return [
    ...[...new Map(columns.map((column) => [column.name, column])).values()].map(({ name, description }) => ({
      label: name,
      detail: t.described(description),
      boost: 2,
    })),
    ...functions.map(({ name, example, description }) => ({
      label: name,
      displayLabel: example,
      detail: t.described(description),
      apply: /\(\*?\)$/.test(example) ? example : `${name}(`,
    })),
  ];
}

/** Keywords have the case of their first typed letter, or the editor would rank them below all other words. */
const keywordOptions = (first = ""): Completion[] =>
  KEYWORDS.map((word) => ({ label: /[a-z]/.test(first) ? word.toLowerCase() : word, boost: 1 }));

function tableOption({ name, description }: Schema<"SqlTable">): Completion {
  return {
    label: name,
    detail: t.described(description),
    apply(view, _option, from, to) {
      const hasArgument = view.state.sliceDoc(to, to + 1) === "(";
      view.dispatch(insertCompletionText(view.state, hasArgument ? name : `${name}('`, from, to));
      if (!hasArgument) startCompletion(view);
    },
  };
}

/** Inserts an option into a string, replaces the rest of that string, and closes it with `end`. */
function closing(end: "'" | "')"): Completion["apply"] {
  return (view, { label }, from, to) => {
    const after = view.state.sliceDoc(to, view.state.doc.lineAt(to).to);
    const rest = after.match(end === "'" ? STRING_END : /^(?:[^\s',)]*')?\)?/)?.[0] ?? "";
    const insert = label.replaceAll("'", "''") + end;
    view.dispatch({
      changes: { from, to: to + rest.length, insert },
      selection: { anchor: from + insert.length },
      userEvent: "input.complete",
    });
  };
}
