// The state of a run, its error or its warnings, and its rows as a table or a chart.

import { Download } from "lucide-preact";
import { download } from "../body/download";
import {
  ApiError,
  Badge,
  Button,
  Card,
  Command,
  Empty,
  errorText,
  format,
  Menu,
  Meter,
  Notice,
  param,
  Segments,
  Split,
  useParam,
} from "../kit";
import { translated } from "../texts/reports";
import { Bars, Line } from "./charts";
import { exportCommand } from "./Options";
import { RowPanel, RowTable } from "./RowTable";
import { placeOf, RESULT_CHARACTERS_MAX, type Run } from "./run";
import { t } from "./texts";
import { toCsv, toJsonLines } from "./values";

const VIEWS = ["table", "bars", "line"] as const;

interface Props {
  run: Run;
  /** Whether the editor still has the text of this run. */
  isCurrent: boolean;
  onPlace: (place: { line: number; column: number }) => void;
}

export function ResultCard(props: Props) {
  const { run, isCurrent } = props;
  const { done, rows, state } = run;
  const [chosen, setView] = useParam("view", "table");
  // A chart of some rows would look like that of all rows.
  const view = (done && VIEWS.find((id) => id === chosen)) || "table";
  const row = rows[Number(param("row")) - 1];
  const title = (
    <span class="row wrap">
      {state === "running" && <span class="spinner" />}
      {done ? t.rows(done.rows, done.truncated) : t.states[state]}
      {!done && rows.length > 0 && <Badge tone="warn">{t.incomplete}</Badge>}
      {!isCurrent && <Badge>{t.earlierQuery}</Badge>}
    </span>
  );
  const actions = done && rows.length > 0 && (
    <>
      <Segments label={t.view} value={view} options={VIEWS.map((id) => [id, t.views[id]])} onChange={setView} />
      <Downloads run={run} />
    </>
  );
  return (
    <Split panel={view === "table" && row && <RowPanel columns={run.columns} row={row} />}>
      <Card class="sql-result" title={title} note={<Progress run={run} />} actions={actions}>
        {state === "failed" && <Failure {...props} />}
        <Warnings run={run} />
        {done && rows.length === 0 && <Empty>{t.noRows}</Empty>}
        {rows.length > 0 && view === "table" && <RowTable result={run} />}
        {rows.length > 0 && view === "bars" && <Bars result={run} />}
        {rows.length > 0 && view === "line" && <Line result={run} />}
      </Card>
    </Split>
  );
}

function Progress({ run: { done, progress, state } }: { run: Run }) {
  const read = done ?? progress;
  if (!read) return null;
  return (
    <span class="row wrap">
      {state === "running" && read.total > 0 && <Meter share={read.scanned / read.total} />}
      {t.read(read.messages, format.bytes(read.bytes), format.duration(read.elapsedMs))}
    </span>
  );
}

function Downloads({ run: { columns, rows, done } }: { run: Run }) {
  const name = done?.truncated ? `result-first-${rows.length}-rows` : "result";
  const items = [
    { label: "CSV", onClick: () => download(toCsv(columns, rows), `${name}.csv`) },
    { label: t.jsonLines, onClick: () => download(toJsonLines(columns, rows), `${name}.jsonl`) },
  ];
  return (
    <Menu icon={Download} items={items}>
      {t.download}
    </Menu>
  );
}

function Warnings({ run: { done, request, state, rows } }: { run: Run }) {
  const without = request.withoutBrokers ?? [];
  return (
    <>
      {state === "cancelled" && rows.length > 0 && <Notice tone="warn">{t.cancelledRows}</Notice>}
      {done?.truncated && (
        <Notice tone="warn">
          <p>{t.truncated(done.rows)}</p>
          <Command bare text={exportCommand(request)} />
        </Notice>
      )}
      {done && without.length > 0 && <Notice tone="warn">{t.leftOut(format.list(without))}</Notice>}
      {done && done.notJson > 0 && <Notice>{t.notJson(done.notJson)}</Notice>}
      {done && done.damaged > 0 && (
        <Notice tone="warn">
          <p>
            {t.damaged(done.damaged)} <span translate={false}>{done.firstDamage}</span>
          </p>
        </Notice>
      )}
      {done && done.unreadable > 0 && <Notice>{t.unreadable(done.unreadable)}</Notice>}
    </>
  );
}

function Failure({ run: { error, request }, isCurrent, onPlace }: Props) {
  const place = placeOf(error);
  const { code = "", values = {}, message = "" } = error instanceof ApiError ? error : {};
  const isTooLarge = code === "console.resultTooLarge";
  const advice = values.limit === "time" ? t.raiseTimeLimit : message.includes("withoutBrokers") && t.leaveOutBroker;
  const show = place && isCurrent && (
    <Button compact onClick={() => onPlace(place)}>
      {t.showPlace}
    </Button>
  );
  return (
    <Notice tone="bad" action={show}>
      <p>
        {place && <b>{t.place(place.line, place.column)} </b>}
        {sentenceOf(error)}
      </p>
      {advice && <p>{advice}</p>}
      {isTooLarge && <Command bare text={exportCommand(request)} />}
    </Notice>
  );
}

function sentenceOf(error: unknown): string {
  if (!(error instanceof ApiError)) return errorText(error);
  if (error.code === "console.resultCut") return t.resultCut;
  if (error.code === "console.resultTooLarge") return t.resultTooLarge(format.bytes(RESULT_CHARACTERS_MAX));
  // The refusal of a table has no values from which `errorText` could build its sentence.
  const isBare = error.code === "forbidden" && !error.values.resource;
  return isBare ? format.sentence(translated(error.message)) : errorText(error);
}
