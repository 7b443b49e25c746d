// The filter of a rule, a step or a target: conditions on fields, or the text of a filter language.

import type { Ref } from "preact";
import { useRef, useState } from "preact/hooks";
import { Button, Segments, Select, TextInput } from "../kit";
import { useForm, useTyped, useValue } from "./draft";
import { keysOf, pathOf, type SampleField } from "./events";
import { Choice, Code, Rows, Text } from "./inputs";
import { entries, get, Invalid, type Json, put, textOf, tryParse } from "./json";
import * as notations from "./notations";
import { type Condition, conditionsOf, joinValues, OPERATORS, patternOf, takesValue } from "./pattern";
import { t } from "./texts";

const LANGUAGES = ["pattern", "expr", "cesql", "sql", "tags"] as const;
const EXAMPLES = {
  expr: "$.data.total > 100 AND $.data.status = 'paid'",
  cesql: "type LIKE 'order.%' AND subject = 'a'",
  sql: "region = 'north' AND priority > 5",
  tags: "paid || refunded",
};
type Language = (typeof LANGUAGES)[number];
type Mode = Language | "conditions";

const languageOf = (mode: Mode): Language => (mode === "conditions" ? "pattern" : mode);

/** The server returns a pattern as a string if a float would change one of its numbers. */
export const unquoted = (pattern: Json | undefined) =>
  typeof pattern === "string" ? (tryParse(pattern) ?? pattern) : pattern;

/** A filter in one line, or nothing if it matches every event. */
export function filterSummary(filter: Json | undefined): string {
  if (typeof filter === "string") return filter;
  const pattern = unquoted(get(filter, ["pattern"]));
  const rows = conditionsOf(pattern);
  const line = ({ path, operator, value }: Condition) => [path.slice(2), t.operators[operator], value].join(" ").trim();
  if (pattern !== undefined) return rows ? rows.map(line).join(t.and) : textOf(pattern);
  return textOf(LANGUAGES.map((language) => get(filter, [language])).find((text) => text !== undefined));
}

/**
 * Edits the filter of the current scope. It offers `expr`, and outside flows also patterns. Another language is
 * offered only for a filter that is written in it.
 */
export function Filter({ hint, inFlow }: { hint?: string; inFlow?: boolean }) {
  const { value: stored, set } = useValue();
  // A string is the short notation of `expr`. It is kept until the user changes it.
  const isShort = typeof stored === "string";
  const value = isShort ? { expr: stored } : stored;
  const fitsRows = get(value, ["dialect"]) !== "aws" && conditionsOf(unquoted(get(value, ["pattern"]))) !== undefined;
  const usual = inFlow ? "expr" : "pattern";
  const [written] = useState(LANGUAGES.find((language) => get(value, [language]) !== undefined) ?? usual);
  const [mode, setMode] = useState<Mode>(written === "pattern" && fitsRows ? "conditions" : written);
  // A filter has one language at a time. The others are kept here in case the user switches back.
  const shelf = useRef<Partial<Record<string, Json>>>({}).current;
  const choose = (next: Mode) => {
    const from = languageOf(mode);
    const to = languageOf(next);
    let filter: Json | undefined = value;
    if (from !== to) {
      for (const key of from === "pattern" ? [from, "dialect"] : [from]) {
        shelf[key] = get(filter, [key]);
        filter = put(filter, [key], undefined);
      }
      for (const key of to === "pattern" ? [to, "dialect"] : [to]) filter = put(filter, [key], shelf[key]);
      set(filter);
    }
    setMode(next);
  };
  const modes = (["conditions", ...LANGUAGES] as const)
    .filter((one) => ["expr", usual, written].includes(languageOf(one)))
    .map((one) => [one, t.filterModes[one]] as const);
  const isRows = mode === "conditions" && (fitsRows || get(value, ["pattern"]) instanceof Invalid);
  return (
    <>
      {modes.length > 1 && <Segments label={t.filterMode} value={mode} options={modes} onChange={choose} />}
      {isRows ? (
        <Conditions hint={hint} />
      ) : mode === "conditions" || mode === "pattern" ? (
        <>
          <Code
            name="pattern"
            language="json"
            label={t.pattern}
            notation={{ ...notations.json, show: (pattern) => notations.json.show(unquoted(pattern) ?? null) }}
            placeholder='{"data": {"total": [{"numeric": [">", 100]}]}}'
            hint={mode === "conditions" ? t.patternTooRich : (hint ?? t.patternHint)}
          />
          {get(value, ["dialect"]) !== undefined && (
            <Choice
              name="dialect"
              label={t.dialect}
              options={[
                ["ferro", "FerroMQ"],
                ["aws", "Amazon EventBridge"],
              ]}
            />
          )}
        </>
      ) : (
        <Expression key={mode} language={mode} isShort={isShort} hint={hint} />
      )}
    </>
  );
}

function Expression(props: { language: Exclude<Language, "pattern">; isShort: boolean; hint?: string }) {
  const { language, isShort } = props;
  const name = isShort ? [] : language;
  const notation = isShort ? { show: textOf, read: (expr: string) => ({ expr }) } : notations.plain;
  const { value, set } = useValue(name);
  const text = textOf(value);
  // An input of one line would remove the line breaks of a stored expression.
  const [lines] = useState(text.includes("\n") ? 4 : undefined);

  const holder = useRef<HTMLDivElement>(null);
  const insert = (path: string) => {
    const input = holder.current?.querySelector<HTMLInputElement>("input, textarea");
    if (!input) return;
    input.setRangeText(`${path} `, input.selectionStart ?? 0, input.selectionEnd ?? 0, "end");
    set(notation.read(input.value));
    input.focus();
  };
  const paths = scalarPaths(useForm().fields ?? []);

  return (
    <div ref={holder} class="contents">
      <Text
        name={name}
        label={t.expression}
        notation={notation}
        empty={isShort ? {} : undefined}
        lines={lines}
        placeholder={EXAMPLES[language]}
        hint={props.hint ?? t.filterHints[language]}
      />
      {language === "expr" && <PathButtons label={t.sampleFields} paths={paths.map(inExpression)} onChoose={insert} />}
    </div>
  );
}

/** In an expression, a key in brackets has single quotes. */
const inExpression = (path: string) => path.replace(/\["([^"'\\]*)"\]/g, "['$1']");

/** Unlike a pattern, an expression does not look into arrays. */
function scalarPaths(fields: readonly SampleField[]): string[] {
  const arrays = fields.filter(({ type }) => type === "array");
  const isInArray = ({ keys }: SampleField) => arrays.some((array) => array.keys.every((key, at) => key === keys[at]));
  return fields.filter((field) => field.type === "value" && !isInArray(field)).map(({ path }) => path);
}

const BLANK: Condition = { path: "", operator: "is", value: "" };

function Conditions({ hint }: { hint?: string }) {
  const { fields = [] } = useForm();
  const bound = useValue("pattern");
  const read = (rows: Condition[]) => {
    const made = patternOf(rows);
    if ("conflict" in made) return new Invalid(t.conflicts[made.conflict](made.path));
    // An incomplete row must not be ignored, because the filter would then match more than the user intends.
    const unfinished = rows.find(
      (row) => (row.path.trim() === "") !== (takesValue(row.operator) && row.value.trim() === ""),
    );
    if (unfinished) return new Invalid(unfinished.path.trim() ? t.needsValue(unfinished.path) : t.needsField, true);
    return entries(made.pattern).length ? made.pattern : undefined;
  };
  const [rows, setRows] = useTyped(bound, (pattern) => conditionsOf(unquoted(pattern)) ?? [], read);
  const paths = fields.filter((field) => field.values.length > 0).map((field) => field.path);
  const operators = OPERATORS.map((operator) => [operator, t.operators[operator]] as const);
  const valuesOf = (path: string) => fields.find((field) => field.path === pathOf(keysOf(path)))?.values ?? [];
  return (
    <>
      <Rows<Condition>
        label={t.conditions}
        class="condition"
        rows={rows}
        blank={BLANK}
        onChange={setRows}
        error={bound.error}
        hint={hint ?? t.conditionsHint}
        cells={(row, change, number) => (
          <>
            <TextInput
              mono
              label={t.fieldOfRow(number)}
              placeholder={number === 1 ? (paths[0] ?? "$.data.status") : t.field}
              suggestions={paths}
              value={row.path}
              onChange={(path) => change({ ...row, path })}
            />
            <Select
              label={t.operatorOfRow(number)}
              options={operators}
              value={row.operator}
              onChange={(operator) => change({ ...row, operator })}
            />
            <TextInput
              mono
              label={t.valueOfRow(number)}
              placeholder={takesValue(row.operator) ? t.value : ""}
              disabled={!takesValue(row.operator)}
              suggestions={valuesOf(row.path).map((value) => joinValues([value]))}
              value={takesValue(row.operator) ? row.value : ""}
              onChange={(value) => change({ ...row, value })}
            />
          </>
        )}
      />
      <FieldChoices paths={paths} rows={rows} onChange={setRows} />
    </>
  );
}

const CHOICES_MAX = 10;

/** Offers the fields of the sample. While the last row names no such field, a choice completes that row. */
function FieldChoices(props: { paths: string[]; rows: Condition[]; onChange: (rows: Condition[]) => void }) {
  const { paths, rows } = props;
  const holder = useRef<HTMLFieldSetElement>(null);
  const last = rows.at(-1);
  const keys = keysOf(last?.path.trim() ?? "");
  const typed = last && !paths.includes(pathOf(keys)) ? (keys.at(-1) ?? "").toLowerCase() : undefined;
  const similar = typed === undefined ? [] : paths.filter((path) => path.toLowerCase().includes(typed));
  const choose = (path: string) => {
    const next = last && similar.length > 0 ? rows.with(-1, { ...last, path }) : [...rows, { ...BLANK, path }];
    props.onChange(next);
    // The row is already on the page, because the form always has a blank one.
    const row = holder.current?.previousElementSibling?.querySelectorAll(".condition")[next.length - 1];
    row?.querySelector<HTMLElement>("select ~ input")?.focus();
  };
  const label = typed && similar.length > 0 ? t.similarFields : t.sampleFields;
  return <PathButtons holder={holder} label={label} paths={similar.length > 0 ? similar : paths} onChoose={choose} />;
}

function PathButtons(props: {
  label: string;
  paths: string[];
  onChoose: (path: string) => void;
  holder?: Ref<HTMLFieldSetElement>;
}) {
  const { label, paths } = props;
  if (paths.length === 0) return null;
  return (
    <fieldset ref={props.holder} class="row wrap field-choices" aria-label={label}>
      <span class="muted small">{label}</span>
      {paths.slice(0, CHOICES_MAX).map((path) => (
        <Button key={path} compact class="mono" onClick={() => props.onChoose(path)}>
          {path.replace(/^\$\./, "")}
        </Button>
      ))}
    </fieldset>
  );
}
