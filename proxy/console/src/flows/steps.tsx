// The form of each kind of step. The scope of a form is the step's settings.

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { ConnectionChoice } from "../editor/ConnectorForm";
import { Scope, useForm, useTyped, useValue } from "../editor/draft";
import { Edits } from "../editor/Edits";
import { Filter } from "../editor/Filter";
import { Choice, Code, Flag, literally, More, Pairs, Rows, Text, usePaths } from "../editor/inputs";
import { entries, get, Invalid, isObject, type Json, type JsonObject, put, textOf } from "../editor/json";
import { columns, condition, escaped, expression, longExpression, number, plain } from "../editor/notations";
import { timeZones, useTopics } from "../editor/suggestions";
import { t as shared } from "../editor/texts";
import { Field, Segments, Select, TextInput } from "../kit";
import { hasOutsideSource, sourceNames } from "./Source";
import type { StepKind } from "./templates";
import { t } from "./texts";

type Props = { failedLine?: number };

const FORMS: Record<Exclude<StepKind, "edits">, (props: Props) => ComponentChildren> = {
  filter: () => <Filter inFlow />,
  map: MapForm,
  js: ({ failedLine }) => (
    <Code language="javascript" label={t.function} unseenLabel hint={t.jsHint} failedLine={failedLine} />
  ),
  parse: ParseForm,
  encode: () => (
    <div class="fields">
      <Text name="subject" label={t.encodeSubject} placeholder="orders-value" />
      <Text name="version" label={t.encodeVersion} notation={number} hint={t.encodeVersionHint} />
      <Text name="message" label={t.encodeMessage} />
    </div>
  ),
  split: SplitForm,
  set: () => (
    <Pairs label={t.attributes} hint={t.setHint} keys={["type", "subject", "partitionkey", "source", "time"]} />
  ),
  lookup: LookupForm,
  call: CallForm,
  dedupe: DedupeForm,
  window: WindowForm,
  join: JoinForm,
  state: StateForm,
};

export function StepForm({ kind, failedLine }: Props & { kind: StepKind | undefined }) {
  if (!kind) return <Code language="json" label={shared.definition} />;
  if (kind === "edits") return <Edits label={t.changes} empty={[]} />;
  const Form = FORMS[kind];
  return (
    <Scope at={[kind]} empty={kind === "js" ? "" : {}}>
      <Form failedLine={failedLine} />
    </Scope>
  );
}

const choices = <K extends string>(labels: Record<K, string>) => Object.entries(labels) as [K, string][];

/** The value of an empty input whose absence would silently select another kind of window or join. */
const required = (label: string) => new Invalid(shared.needsValue(label), true);

function MapForm() {
  const { value } = useValue();
  const [mode, setMode] = useState(isObject(value) ? "fields" : "value");
  const isFields = mode === "fields" && isObject(value);
  return (
    <>
      <Segments
        label={shared.view}
        value={isFields ? "fields" : "value"}
        options={choices(t.mapModes)}
        onChange={setMode}
      />
      {isFields ? (
        <Pairs label={t.newFields} hint={t.expressionHint} />
      ) : (
        <Code language="json" label={t.newBody} notation={longExpression} hint={t.mapValueHint} />
      )}
    </>
  );
}

function ParseForm() {
  const { value, set } = useValue();
  const format = textOf(get(value, ["format"]) ?? (get(value, ["regex"]) === undefined ? "json" : "regex"));
  const choose = (next: string) => {
    const { path, into, charset } = value as JsonObject;
    if (next !== format) set({ format: next, path, into, charset });
  };
  return (
    <>
      <Segments label={shared.format} value={format} options={choices(t.parseFormats)} onChange={choose} />
      {format === "regex" && (
        <Text
          name="regex"
          label={t.regex}
          notation={plain}
          placeholder="^(?<level>\w+) (?<message>.*)$"
          hint={t.regexHint}
        />
      )}
      {format === "csv" && (
        <div class="fields">
          <Text class="wide" name="columns" label={t.csvColumns} notation={columns} hint={t.csvColumnsHint} />
          <Text name="delimiter" label={t.delimiter} notation={escaped} placeholder="," />
        </div>
      )}
      {format === "csv" && get(value, ["columns"]) !== undefined && <Flag name="header" label={t.skipHeader} />}
      <div class="fields">
        <Text name="path" label={t.readFrom} paths placeholder="$.data" />
        <Text name="into" label={t.into} paths placeholder="$.data" />
        <Text
          name="charset"
          label={t.charset}
          placeholder="utf-8"
          suggestions={["gbk", "gb18030", "big5", "shift_jis", "utf-16le", "latin1"]}
        />
      </div>
    </>
  );
}

function SplitForm() {
  return (
    <>
      <div class="fields">
        <Text name="path" label={t.splitPath} paths placeholder="$.data" />
        <Text name="separator" label={t.separator} notation={escaped} hint={t.separatorHint} />
      </div>
      <Pairs name="with" label={t.splitWith} />
    </>
  );
}

function Enrichment() {
  return (
    <div class="fields">
      <Text name="into" label={t.into} />
      <Choice name="onMissing" label={t.onMissing} options={choices(t.onMissingKinds)} />
      <Text name="default" label={t.defaultValue} notation={expression} />
    </div>
  );
}

function LookupForm() {
  return (
    <>
      <div class="fields">
        <Text name="topic" label={t.compactedTopic} suggestions={useTopics("topic")} />
        <Text name="key" label={t.key} paths notation={expression} />
      </div>
      <Enrichment />
      <More names={["keyFormat"]}>
        <div class="fields">
          <Choice
            name="keyFormat"
            label={t.keyFormat}
            options={[["", t.keyFormatDefault], ...literally("auto", "int32", "int64", "bytes")]}
          />
        </div>
      </More>
    </>
  );
}

function CallForm() {
  return (
    <>
      <div class="fields">
        <Text class="wide" name="url" label="URL" placeholder={`https://example.com/customers/\${{ $.data.id }}`} />
        <ConnectionChoice type="http" />
      </div>
      <Enrichment />
      <More names={["method", "timeout", "cache", "headers", "body"]}>
        <div class="fields">
          <Choice
            name="method"
            label={shared.method}
            options={[["", t.automatic], ...literally("GET", "POST", "PUT", "PATCH", "DELETE")]}
          />
          <Text name="timeout" label={t.timeout} placeholder="10s" />
          <Text name="cache" label={t.cache} placeholder="0s" />
        </div>
        <Pairs name="headers" label={shared.headers} hint={shared.headersHint} />
        <Code name="body" language="text" label={shared.body} notation={longExpression} />
      </More>
    </>
  );
}

function Keyed({ defaultKey, ttl }: { defaultKey?: string; ttl: string }) {
  return (
    <div class="fields">
      <Text name="key" label={t.key} paths notation={expression} placeholder={defaultKey} />
      <Text name="ttl" label={t.ttl} placeholder={ttl} hint={t.durationHint} />
      <Choice name="order" label={shared.order} options={choices(t.eventOrders)} />
    </div>
  );
}

function DedupeForm() {
  return <Keyed defaultKey='["$.source", "$.id"]' ttl="1h" />;
}

function StateForm({ failedLine }: Props) {
  return (
    <>
      <Keyed ttl={shared.unlimited} />
      <Code name="js" language="javascript" label={t.functions} hint={t.stateHint} failedLine={failedLine} />
    </>
  );
}

const JOINS = { table: undefined, period: "15m", range: { before: "0s", after: "15m" } };

function JoinForm() {
  const { value, set } = useValue();
  const within = get(value, ["within"]);
  const kind = within === undefined ? "table" : isObject(within) ? "range" : "period";
  const choose = (next: keyof typeof JOINS) => {
    if (next !== kind) set(put(put(value, ["right", "changes"], undefined), ["within"], JOINS[next]));
  };
  return (
    <>
      <Segments label={t.joinKind} value={kind} options={choices(t.joinKinds)} onChange={choose} />
      <p class="small muted">{kind === "table" ? t.tableHint : t.streamHint}</p>
      {kind === "period" && <Text name="within" label={t.within} empty={required(t.within)} hint={t.durationHint} />}
      {kind === "range" && (
        <div class="fields">
          <Text name={["within", "before"]} label={t.withinBefore} placeholder="0s" />
          <Text name={["within", "after"]} label={t.withinAfter} placeholder="0s" />
        </div>
      )}
      <JoinSide side="left" />
      <JoinSide side="right">
        {(kind === "table" || get(value, ["right", "changes"]) !== undefined) && (
          <Flag name="changes" label={t.areChanges} hint={t.tableChangesHint} />
        )}
      </JoinSide>
      <Enrichment />
    </>
  );
}

function JoinSide({ side, children }: { side: "left" | "right"; children?: ComponentChildren }) {
  const { root } = useForm().draft;
  const { value, set } = useValue([side]);
  const topics = hasOutsideSource(root) ? [] : sourceNames(root);
  const topic = get(value, ["topic"]);
  const when = get(value, ["when"]);

  const needsFilter = side === "left" && topic === undefined;
  const hasFilter = needsFilter || when !== undefined;
  const kinds = { unfiltered: t.sideKinds[topic === undefined ? "others" : "all"], matching: t.sideKinds.matching };

  // A topic takes the place of an empty filter, and the left side needs one of the two.
  const chooseTopic = (next: string) => {
    const kept = textOf(when) === "{}" ? undefined : when;
    set(put(put(value, ["topic"], next || undefined), ["when"], next || side === "right" ? kept : (kept ?? {})));
  };
  const shown = [...new Set([...topics, ...(topic === undefined ? [] : [textOf(topic)])])];

  return (
    <fieldset class="stack join-side">
      <legend>{t.sides[side]}</legend>
      <Scope at={[side]}>
        {(topics.length > 1 || topic !== undefined) && (
          <Field label={t.sideTopic}>
            <Select
              value={topic === undefined ? "" : textOf(topic)}
              options={[["", t.anyTopic], ...literally(...shown)]}
              onChange={chooseTopic}
            />
          </Field>
        )}
        {!needsFilter && (
          <Field label={t.sideMessages}>
            <Select
              value={hasFilter ? "matching" : "unfiltered"}
              options={choices(kinds)}
              onChange={(next) => set(put(value, ["when"], next === "matching" ? {} : undefined))}
            />
          </Field>
        )}
        {hasFilter && (
          <Scope at={["when"]}>
            <Filter inFlow />
          </Scope>
        )}
        <Text name="key" label={t.key} paths notation={expression} />
        {children}
        <More names={["time", "keyFormat"]}>
          <div class="fields">
            <Text name={["time", "path"]} label={t.sideTime} paths hint={t.sideTimeHint} />
            <Choice
              name="keyFormat"
              label={t.keyFormat}
              hint={t.keyFormatHint}
              options={[["", t.keyFormatDefault], ...literally("auto", "int32", "int64", "bytes")]}
            />
          </div>
        </More>
      </Scope>
    </fieldset>
  );
}

const WINDOWS = {
  tumbling: { size: "1m" },
  sliding: { size: "5m", every: "1m" },
  session: { gap: "30s" },
  count: { count: 100 },
  until: { until: {}, gap: "1h" },
  total: {},
};
type WindowKind = keyof typeof WINDOWS;
const LIMITS = ["size", "every", "gap", "count", "until", "ttl", "changes"];
const ALIGNED = ["tumbling", "sliding"];

function windowKind(window: Json | undefined): WindowKind {
  const has = (key: string) => get(window, [key]) !== undefined;
  return has("until")
    ? "until"
    : has("count")
      ? "count"
      : has("gap")
        ? "session"
        : has("every")
          ? "sliding"
          : has("size")
            ? "tumbling"
            : "total";
}

function WindowForm() {
  const { value, set } = useValue();
  const [kind, setKind] = useState(windowKind(value));
  const [isSql, setSql] = useState(get(value, ["select"]) !== undefined);
  const replace = (keys: string[], members: JsonObject) =>
    set({ ...Object.fromEntries(entries(value).filter(([key]) => !keys.includes(key))), ...members });
  const chooseKind = (next: WindowKind) => {
    if (next === kind) return;
    replace(ALIGNED.includes(next) ? LIMITS : [...LIMITS, "timeZone", "offset"], WINDOWS[next]);
    setKind(next);
  };
  const chooseResult = (next: string) => {
    if (isSql === (next === "sql")) return;
    const sql = { columns: { type: "$.type" }, select: "SELECT type, count(*) AS count\nFROM events GROUP BY type" };
    replace(["fields", "columns", "select"], isSql ? { fields: { count: "count" } } : sql);
    setSql(!isSql);
  };
  const [isAligned, isTotal] = [ALIGNED.includes(kind), kind === "total"];
  const isSession = !isAligned && !isTotal;
  return (
    <>
      <Segments label={t.windowKind} value={kind} options={choices(t.windowKinds)} onChange={chooseKind} />
      <div class="fields">
        <Text name="key" label={t.groupBy} paths notation={expression} placeholder={t.allTogether} />
        {kind === "count" && (
          <Text name="count" label={t.windowCount} notation={number} empty={required(t.windowCount)} />
        )}
        {isSession && (
          <Text name="gap" label={t.gap} empty={kind === "count" ? undefined : required(t.gap)} hint={t.durationHint} />
        )}
        {isSession && <Text name="size" label={t.sizeMax} hint={t.durationHint} />}
        {isAligned && <Text name="size" label={t.size} empty={required(t.size)} hint={t.sizeHint} />}
        {isTotal && <Text name="ttl" label={t.ttl} placeholder={shared.unlimited} hint={t.durationHint} />}
        {isTotal && <Text name="emit" label={t.totalEmit} placeholder={t.eachMessage} />}
        {kind === "sliding" && <Text name="every" label={t.every} empty={required(t.every)} />}
      </div>
      {isTotal && <Flag name="changes" label={t.areChanges} hint={t.totalChangesHint} />}
      {kind === "until" && (
        <Scope at={["until"]}>
          <Filter inFlow hint={t.untilHint} />
        </Scope>
      )}
      {(!isTotal || isSql) && (
        <Segments
          label={t.windowResult}
          value={isSql ? "sql" : "aggregates"}
          options={choices(t.windowResults)}
          onChange={chooseResult}
        />
      )}
      {isSql ? <Pairs name="columns" label={t.sqlColumns} /> : <Aggregates />}
      {isSql && <Code name="select" language="text" label={t.query} hint={t.queryHint} />}
      {!isTotal && (
        <More names={["emit", "timeZone", "offset"]}>
          <div class="fields">
            <Text name="emit" label={t.emit} placeholder="10s" />
            {isAligned && <Text name="timeZone" label={shared.timeZone} placeholder="UTC" suggestions={timeZones()} />}
            {isAligned && <Text name="offset" label={t.offset} placeholder="0s" hint={t.offsetHint} />}
          </div>
        </More>
      )}
    </>
  );
}

/** `saved` is the member from which the row was made. Its parts are kept unless the user changes their text. */
type Aggregate = { name: string; kind: string; of: string; p: string; when: string; saved?: Json };

function aggregateRow([name, saved]: [string, Json]): Aggregate {
  const [kind = "count", of] = entries(saved).find(([key]) => key !== "when" && key !== "p") ?? [];
  const [p, when = ""] = [get(saved, ["p"]), get(saved, ["when"])];
  const countsEvents = of === undefined || (kind === "count" && of === "*");
  return { name, kind, of: countsEvents ? "" : expression.show(of), p: textOf(p), when: condition.show(when), saved };
}

function aggregateOf(row: Aggregate): Json {
  const { name, kind, of, p, saved = null } = row;
  const before = aggregateRow([name, saved]);
  if (saved && (["kind", "of", "p", "when"] as const).every((part) => row[part] === before[part])) return saved;
  const when = row.when === before.when ? get(saved, ["when"]) : condition.read(row.when);
  if (kind === "count" && !of && when === undefined) return "count";
  const percent = p ? number.read(p) : required(t.percent);
  return { [kind]: of ? expression.read(of) : "*", p: kind === "percentile" ? percent : undefined, when };
}

function Aggregates() {
  const bound = useValue("fields");
  const paths = usePaths();
  const show = (fields: Json | undefined) => entries(fields).map(aggregateRow);
  const read = (rows: Aggregate[]) => {
    const fields = new Map<string, Json>();
    for (const row of rows.filter((row) => row.name || row.of || row.when)) {
      const { name, kind, of } = row;
      if (fields.has(name)) return new Invalid(shared.twice(name));
      if (!name) return new Invalid(shared.needsName, true);
      if (!of && kind !== "count") return new Invalid(shared.needsValue(name), true);
      fields.set(name, aggregateOf(row));
    }
    return Object.fromEntries(fields);
  };
  const [rows, setRows] = useTyped(bound, show, read);
  return (
    <Rows<Aggregate>
      label={t.windowResults.aggregates}
      class="aggregate"
      rows={rows}
      blank={{ name: "", kind: "sum", of: "", p: "", when: "" }}
      onChange={setRows}
      error={bound.error}
      hint={t.aggregatesHint}
      cells={(row, change, number) => (
        <>
          <TextInput
            mono
            label={shared.nameOfRow(number)}
            placeholder={shared.name}
            value={row.name}
            onChange={(name) => change({ ...row, name })}
          />
          <Select<string>
            label={shared.ofRow(t.aggregate, number)}
            options={choices(t.aggregates)}
            value={row.kind}
            onChange={(kind) => change({ ...row, kind, p: row.p || (kind === "percentile" ? "95" : "") })}
          />
          <TextInput
            mono
            label={shared.fieldOfRow(number)}
            placeholder={row.kind === "count" ? t.allEvents : shared.field}
            suggestions={paths}
            value={row.of}
            onChange={(of) => change({ ...row, of })}
          />
          {number <= rows.length && (
            <div class="aggregate-options">
              {row.kind === "percentile" && (
                <TextInput
                  mono
                  label={shared.ofRow(t.percent, number)}
                  placeholder={t.percent}
                  value={row.p}
                  onChange={(p) => change({ ...row, p })}
                />
              )}
              <TextInput
                mono
                label={shared.ofRow(t.aggregateWhen, number)}
                placeholder={t.aggregateWhen}
                value={row.when}
                onChange={(when) => change({ ...row, when })}
              />
            </div>
          )}
        </>
      )}
    />
  );
}
