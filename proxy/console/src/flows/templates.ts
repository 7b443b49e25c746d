// The steps that the editor offers. Each begins with the fields of the real messages, so that it has a result at once.

import {
  Binary,
  Braces,
  Code,
  CopyMinus,
  Database,
  Filter,
  Globe,
  type LucideIcon,
  Merge,
  PencilLine,
  Scissors,
  Shuffle,
  Sigma,
  Tag,
  Timer,
} from "lucide-preact";
import { dataFields, type SampleField } from "../editor/events";
import { entries, type Json, Raw } from "../editor/json";

interface Template {
  icon: LucideIcon;
  make: (fields: readonly SampleField[]) => Json;
}

const STATE_SCRIPT = `export function onEvent(event, key) {
  key.state = (key.state ?? 0) + 1;
  return { data: { key: key.name, count: key.state } };
}
`;

const scalars = (fields: readonly SampleField[]) =>
  dataFields(fields).filter(({ type, values }) => type === "value" && !values.includes(null));
const named = (fields: readonly SampleField[], name: RegExp) =>
  scalars(fields).find(({ keys }) => name.test(keys[1] ?? ""));
const idOf = (fields: readonly SampleField[]) => named(fields, /(^id|Id|_id|^key)$/)?.path;

function edits(fields: readonly SampleField[]): Json {
  const personal = named(fields, /card|phone|tel|mail|password|token/i);
  return personal ? [{ op: "mask", path: personal.path, keep: 4 }] : [];
}

function window(fields: readonly SampleField[]): Json {
  const amount = named(fields, /total|amount|price|sum|cents|qty|quantity/i);
  const isNumber = amount?.values.every((value) => typeof value === "number" || value instanceof Raw);
  return { size: "1m", fields: { count: "count", sum: amount && isNumber ? { sum: amount.path } : undefined } };
}

function split(fields: readonly SampleField[]): Json {
  const array = fields.find(({ type }) => type === "array");
  return array ? { path: array.path } : { separator: "\n" };
}

export const TEMPLATES = {
  filter: { icon: Filter, make: () => ({}) },
  map: {
    icon: Shuffle,
    make: (fields) =>
      Object.fromEntries(
        dataFields(fields)
          .slice(0, 8)
          .map(({ keys, path }) => [keys[1], path]),
      ),
  },
  edits: { icon: PencilLine, make: edits },
  js: { icon: Code, make: () => "export default ({ data }) => {\n  return { data };\n};\n" },
  parse: { icon: Braces, make: () => ({ format: "json" }) },
  encode: { icon: Binary, make: () => ({}) },
  split: { icon: Scissors, make: split },
  set: { icon: Tag, make: () => ({}) },
  lookup: { icon: Database, make: (fields) => ({ key: idOf(fields), into: "$.data.found" }) },
  call: { icon: Globe, make: () => ({ into: "$.data.response" }) },
  dedupe: { icon: CopyMinus, make: (fields) => ({ key: idOf(fields), ttl: "1h" }) },
  window: { icon: Sigma, make: window },
  join: {
    icon: Merge,
    make: (fields) => ({ left: { when: {}, key: idOf(fields) }, right: { key: idOf(fields) }, into: "$.data.joined" }),
  },
  state: { icon: Timer, make: (fields) => ({ key: idOf(fields) ?? "$.source", js: STATE_SCRIPT }) },
} satisfies Record<string, Template>;

export type StepKind = keyof typeof TEMPLATES;

export const STEP_KINDS = Object.keys(TEMPLATES) as StepKind[];

/** The kind of a step, or `undefined` if this console does not know it. */
export function kindOf(step: Json | undefined): StepKind | undefined {
  return entries(step)
    .map(([key]) => key)
    .find((key): key is StepKind => Object.hasOwn(TEMPLATES, key));
}

export const isStateful = (step: Json) => ["dedupe", "window", "join", "state"].includes(kindOf(step) ?? "");
