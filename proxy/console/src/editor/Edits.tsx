// The list of changes to single fields, in the step `edits` and in a target.

import { Select, TextInput } from "../kit";
import { useTyped, useValue } from "./draft";
import { literally, Rows, usePaths } from "./inputs";
import { entries, get, items, type Json, type JsonObject, textOf } from "./json";
import { expression, type Notation, number, plain } from "./notations";
import { t } from "./texts";

const ARGUMENTS = {
  mask: [["keep", number]],
  delete: [],
  rename: [["to", plain]],
  insert: [["value", expression]],
  update: [["value", expression]],
  replace: [
    ["regex", plain],
    ["with", plain],
  ],
  cast: [["to", plain]],
  lower: [],
  upper: [],
  hash: [["salt", plain]],
} satisfies Record<string, [keyof typeof t.editArguments, Notation][]>;
type Op = keyof typeof ARGUMENTS;
const OF_RULES: Op[] = ["mask", "delete", "rename", "insert", "update"];
const TYPES = ["string", "number", "integer", "boolean"];

/** `saved` is the edit from which the row was made. Its members are kept unless the user changes their texts. */
type Row = { op: Op; path: string; texts: Record<string, string>; saved?: Json };

const argumentsOf = (op: Op): [keyof typeof t.editArguments, Notation][] => ARGUMENTS[op] ?? [];

function show(edits: Json | undefined): Row[] {
  return items(edits).map((edit) => {
    const op = textOf(get(edit, ["op"])) as Op;
    const given = new Map(entries(edit));
    const texts = argumentsOf(op).map(([key, { show }]) => [key, given.has(key) ? show(given.get(key) ?? null) : ""]);
    return { op, path: textOf(given.get("path")), texts: Object.fromEntries(texts), saved: edit };
  });
}

function editOf({ op, path, texts, saved }: Row): Json {
  const [before] = show(saved === undefined ? [] : [saved]);
  const edit: JsonObject = { ...Object.fromEntries(entries(saved)), op };
  if (path !== before?.path) edit.path = path.trim() || undefined;
  for (const [key, notation] of argumentsOf(op)) {
    const text = texts[key] ?? "";
    if (text !== before?.texts[key]) edit[key] = text || key === "with" ? notation.read(text) : undefined;
  }
  return edit;
}

function read(rows: Row[]): Json | undefined {
  const edits = rows.filter((row) => row.path.trim() || Object.values(row.texts).some(Boolean));
  return edits.length ? edits.map(editOf) : undefined;
}

/** A rule's target has fewer operations than a flow. */
export function Edits({ label, ofRule, empty }: { label: string; ofRule?: boolean; empty?: Json }) {
  const bound = useValue("edits");
  const paths = usePaths();
  const [rows, setRows] = useTyped({ ...bound, empty }, show, read);
  const ops = (ofRule ? OF_RULES : (Object.keys(ARGUMENTS) as Op[])).map((op) => [op, t.editOps[op]] as const);
  const argument = (row: Row, key: keyof typeof t.editArguments, change: (row: Row) => void, number: number) => {
    const shared = {
      label: t.ofRow(t.editArguments[key], number),
      value: row.texts[key] ?? "",
      onChange: (text: string) => change({ ...row, texts: { ...row.texts, [key]: text } }),
    };
    if (row.op === "cast") return <Select {...shared} label={t.ofRow(t.type, number)} options={literally(...TYPES)} />;
    return (
      <TextInput
        key={key}
        mono
        {...shared}
        placeholder={t.editArguments[key]}
        suggestions={key === "value" ? paths : undefined}
      />
    );
  };
  return (
    <Rows<Row>
      label={label}
      class="edit"
      rows={rows}
      blank={{ op: "mask", path: "", texts: {} }}
      onChange={setRows}
      error={bound.error}
      hint={ofRule ? t.anyDepth : undefined}
      cells={(row, change, number) => (
        <>
          <Select
            label={t.ofRow(t.operation, number)}
            options={ops}
            value={row.op}
            onChange={(op) => change({ op, path: row.path, texts: op === "cast" ? { to: "number" } : {} })}
          />
          <TextInput
            mono
            label={t.fieldOfRow(number)}
            placeholder={t.field}
            suggestions={paths}
            value={row.path}
            onChange={(path) => change({ ...row, path })}
          />
          <div class="row">{argumentsOf(row.op).map(([key]) => argument(row, key, change, number))}</div>
        </>
      )}
    />
  );
}
