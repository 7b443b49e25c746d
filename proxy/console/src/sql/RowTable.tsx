// The rows of a result in pages, and the whole values of one row.
import { ChevronLeft, ChevronRight } from "lucide-preact";
import { useMemo, useState } from "preact/hooks";
import { BodyViewer, visible } from "../body/BodyViewer";
import { fromBase64 } from "../body/bytes";
import {
  Button,
  type Column,
  type Fact,
  Facts,
  format,
  hrefWith,
  Panel,
  param,
  Select,
  setParams,
  Table,
} from "../kit";
import type { Result } from "./run";
import { t } from "./texts";
import { hasNumbers, isBytes, isTime, type ResultColumn, type Row, textOf, type Value } from "./values";

const PAGE_ROWS = 100;
const CELL_CHARACTERS_MAX = 200;
/** In the side panel, a longer text gets a viewer. */
const PLAIN_CHARACTERS_MAX = 80;

export function RowTable({ result: { columns, rows, done } }: { result: Result }) {
  const [page, setPage] = useState(() => Math.floor((Number(param("row")) - 1) / PAGE_ROWS) || 0);
  const pages = Math.ceil(rows.length / PAGE_ROWS);
  const current = Math.max(0, Math.min(page, pages - 1));
  const [first, end] = [current * PAGE_ROWS, Math.min(rows.length, (current + 1) * PAGE_ROWS)];
  const shown = useMemo(() => resultColumns({ columns, rows }), [columns, rows]);
  return (
    <>
      <div key={current} class="sql-rows" translate={false}>
        <Table<number>
          live
          label={t.tabs.result}
          columns={[{ title: "#", class: "mono muted sql-number", cell: (at) => at + 1 }, ...shown]}
          rows={Array.from({ length: end - first }, (_, at) => first + at)}
          rowKey={(at) => String(at + 1)}
          rowHref={(at) => hrefWith({ row: at + 1 })}
          current={param("row")}
        />
      </div>
      {pages > 1 && (
        <footer>
          <span class="muted grow">{t.range(first + 1, end, rows.length, !done || done.truncated)}</span>
          <Button
            compact
            icon={ChevronLeft}
            label={t.previousPage}
            disabled={current === 0}
            onClick={() => setPage(current - 1)}
          />
          <Select
            label={t.page}
            value={String(current)}
            options={Array.from({ length: pages }, (_, at) => [String(at), String(at + 1)])}
            onChange={(at) => setPage(Number(at))}
          />
          <Button
            compact
            icon={ChevronRight}
            label={t.nextPage}
            disabled={current === pages - 1}
            onClick={() => setPage(current + 1)}
          />
        </footer>
      )}
    </>
  );
}

/** The columns of a table whose rows are positions in the result. */
export function resultColumns({ columns, rows }: Result): Column<number>[] {
  return columns.map(({ name, type }, at) => ({
    title: type === "timestamp" ? `${name} (${format.zone()})` : name.slice(0, CELL_CHARACTERS_MAX) || '""',
    number: type !== "timestamp" && hasNumbers(rows, at),
    class: "mono",
    cell: (row) => cell(rows[row]?.[at] ?? null, type),
  }));
}

function cell(value: Value, type: ResultColumn["type"]) {
  if (value === null) return <i class="muted">NULL</i>;
  if (isBytes(value)) return <i class="muted">{t.bytes(Math.floor(value.base64.replace(/=+$/, "").length * 0.75))}</i>;
  if (isTime(value, type)) {
    return <time title={String(value)}>{`${format.date(value)} ${format.clock(value)}${format.millis(value)}`}</time>;
  }
  const text = textOf(value);
  return visible(text.length > CELL_CHARACTERS_MAX ? `${text.slice(0, CELL_CHARACTERS_MAX)}…` : text);
}

export function RowPanel({ columns, row }: { columns: readonly ResultColumn[]; row: Row }) {
  const number = param("row");
  const bytes = useMemo(() => row.map((value) => (isBytes(value) ? fromBase64(value.base64) : undefined)), [row]);
  const all = columns.map(({ name }, at) => ({ name, at, value: row[at] ?? null }));
  const isLong = ({ value }: { value: Value }) =>
    isBytes(value) || (typeof value === "string" && (value.length > PLAIN_CHARACTERS_MAX || /^[[{]|\n/.test(value)));
  const facts = all
    .filter((one) => !isLong(one))
    .map(({ name, value }): Fact => [<code key="name">{name}</code>, <code key="value">{cell(value, "any")}</code>]);
  return (
    <Panel title={t.row(number)} onClose={() => setParams({ row: null })}>
      {facts.length > 0 && (
        <section>
          <Facts facts={facts} />
        </section>
      )}
      {all.filter(isLong).map(({ name, at, value }) => (
        <section key={`${number} ${at}`}>
          <BodyViewer title={name} fileName={`row-${number}`} bytes={bytes[at]} text={textOf(value)} />
        </section>
      ))}
    </Panel>
  );
}
