// Two versions of a schema side by side, with the lines that differ marked.
import { useMemo } from "preact/hooks";
import { visible } from "../../body/BodyViewer";
import { indentJson, layOut } from "../../body/json";
import { Card, CopyButton, format, param, type Schema, Select, setParams } from "../../kit";
import { t } from "../texts";

type Version = Omit<Schema<"SubjectVersion">, "id">;

/** With more pairs of lines, everything from the first to the last difference is marked. */
const PAIRS_MAX = 4_000_000;

/** The lines of a document, each with its values. A value is identified by its path, without the indexes of arrays. */
function linesOf(text: string) {
  return Array.from(layOut(text), ({ depth, parts }) => ({
    text: `${"  ".repeat(depth)}${parts.map((part) => part.text).join("")}\n`,
    values: parts.flatMap(({ path, text }) => (path ? [`${path.replace(/\[\d+\]/g, "[]")} ${text}`] : [])),
  }));
}

/** The indexes of the lines that are not in the longest sequence that both texts share. */
function changedLines(...texts: string[]): Set<number> {
  const [own = [], other = []] = texts.map((text) => text.split("\n").map((line) => line.trim().replace(/,$/, "")));
  while (own.length > 0 && own.at(-1) === other.at(-1)) for (const lines of [own, other]) lines.pop();
  const start = Math.max(
    0,
    own.findIndex((line, at) => line !== other[at]),
  );
  const [a, b] = [own.slice(start), other.slice(start)];
  const changed = new Set(a.map((_, at) => start + at));
  if (a.length * b.length > PAIRS_MAX) return changed;
  const lengths = new Uint16Array(a.length * (b.length + 1));
  const shared = (i: number, j: number) => lengths[i * (b.length + 1) + j] ?? 0;
  for (let i = a.length - 1; i >= 0; i--)
    for (let j = b.length - 1; j >= 0; j--)
      lengths[i * (b.length + 1) + j] =
        a[i] === b[j] ? shared(i + 1, j + 1) + 1 : Math.max(shared(i + 1, j), shared(i, j + 1));
  for (let i = 0, j = 0; i < a.length && j < b.length;) {
    if (a[i] !== b[j] && shared(i + 1, j) >= shared(i, j + 1)) i++;
    else if (a[i] === b[j++]) changed.delete(start + i++);
  }
  return changed;
}

function Document({ own, other = own }: { own: Version; other: Version | undefined }) {
  const content = useMemo(() => {
    const line = (text: string, at: number, differs: boolean) =>
      differs ? <mark key={at}>{visible(text)}</mark> : visible(text);
    // Unlike in a JSON Schema, the order of fields and symbols has a meaning.
    if (own.format !== "json" || other.format !== "json") {
      const whole = indentJson(own.schema).trimEnd();
      const changed = changedLines(whole, indentJson(other.schema).trimEnd());
      return whole.split(/\r?\n/).map((text, at) => line(`${text}\n`, at, changed.has(at)));
    }
    const known = new Set(linesOf(other.schema).flatMap((line) => line.values));
    return linesOf(own.schema).map(({ text, values }, at) => line(text, at, !values.every((it) => known.has(it))));
  }, [own.schema, other.schema]);
  return (
    <pre class="body-text schema-text" tabIndex={0} translate={false}>
      {content}
    </pre>
  );
}

export function Versions({ compatibility, ...props }: { versions: Version[]; compatibility?: string | null }) {
  const versions = props.versions.filter((it) => it.version > 0);
  const options = versions.map(
    ({ version, createdMs, deleted }) =>
      [
        String(version),
        `${t.version(version)} · ${deleted ? t.deletedVersion : format.date(createdMs || null)}`,
      ] as const,
  );
  const chosen = (name: string) => versions.find((it) => String(it.version) === param(name));
  const to = chosen("to") ?? versions.findLast((it) => !it.deleted) ?? versions.at(-1);
  if (!to) return null;
  const from = chosen("from") ?? versions[versions.indexOf(to) - 1] ?? to;
  const sides = (
    [
      ["from", from],
      ["to", to],
    ] as const
  ).slice(versions.length > 1 ? 0 : 1);
  return (
    <Card title={t.versions} note={compatibility && t.compatibilityIs(compatibility)} padded>
      <div class={sides.length > 1 ? "halves" : "contents"}>
        {sides.map(([name, own], at) => (
          <div key={name} class="exhibit">
            <div class="row">
              <Select
                label={t.sides[name]}
                value={String(own.version)}
                options={options}
                onChange={(version) => setParams({ from: from.version, [name]: version })}
              />
              <CopyButton text={own.schema} />
            </div>
            <Document own={own} other={sides[1 - at]?.[1]} />
          </div>
        ))}
      </div>
    </Card>
  );
}
