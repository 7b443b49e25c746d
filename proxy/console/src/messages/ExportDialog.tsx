// Saves the messages that match the browser's filter and period as a file.

import { useState } from "preact/hooks";
import { takeNotices } from "../api/notices";
import { download, downloadUrl } from "../body/download";
import { readLines } from "../body/lines";
import {
  ActionDialog,
  ApiError,
  apiUrl,
  curl,
  Facts,
  Field,
  format,
  NumberInput,
  type RequestOptions,
  Segments,
  send,
  shell,
  shownName,
  toast,
} from "../kit";
import { csvHeader, csvRow } from "./files";
import { periodLabel, range, type Scope } from "./scope";
import { t } from "./texts";
import { useCloseSignal } from "./useCloseSignal";

const ROUTE = "/v1/topics/{topic}/export";

/** A CSV file is built in the page's memory. */
const CSV_CHARACTERS_MAX = 256 << 20;

export function ExportDialog({ topic, scope, onClose }: { topic: string; scope: Scope; onClose: () => void }) {
  const [kind, setKind] = useState<"jsonl" | "csv">("jsonl");
  const [limit, setLimit] = useState<number>();
  const [written, setWritten] = useState(0);
  const [period] = useState(() => range(scope.period));
  const signal = useCloseSignal();
  const { q, broker, queue } = scope;
  // An export reads forwards, so only the offset at which such a list begins applies to it.
  const offset = scope.oldestFirst ? scope.offset : undefined;
  const query = { q, broker, queue, offset, ...period };
  // The server names the file as the path names the topic.
  const request = { path: { topic: shownName(topic) }, query: { ...query, limit } };
  const name = `${shownName(topic)}.${kind}`;
  const run = async () => {
    // The browser does not report the failure of a download to the page, so an empty export checks the request first.
    await send("GET", ROUTE, { ...request, query: { ...query, limit: 0 }, signal });
    if (kind === "jsonl") return downloadUrl(apiUrl(ROUTE, request), name);
    const { parts, count } = await buildCsv({ ...request, signal }, scope.columns, setWritten);
    download(parts, name);
    toast(t.exported(count));
  };
  return (
    <ActionDialog
      title={t.exportFrom(shownName(topic))}
      action={t.download}
      command={kind === "jsonl" ? `${curl("GET", ROUTE, request)} ${shell("-o", name)}` : undefined}
      run={run}
      onClose={onClose}
    >
      <Facts
        facts={[
          [t.filter, q ? <code>{q}</code> : t.allMessages],
          [t.period, periodLabel(scope.period)],
          (broker !== undefined || queue !== undefined) && [
            t.queueTitle,
            [broker, queue, offset === undefined ? offset : t.sinceOffset(format.count(offset))]
              .filter((it) => it !== undefined)
              .join(" · "),
          ],
        ]}
      />
      <div class="field">
        <Segments
          label={t.fileFormat}
          value={kind}
          options={[
            ["jsonl", t.jsonLines],
            ["csv", "CSV"],
          ]}
          onChange={setKind}
        />
        <p class="muted small">{t.exportHints[kind]}</p>
      </div>
      <Field label={t.limit} hint={t.limitHint}>
        <NumberInput min={1} placeholder={t.noLimit} value={limit} onChange={setLimit} />
      </Field>
      {written > 0 && <p role="status">{t.readSoFar(format.count(written))}</p>}
    </ActionDialog>
  );
}

async function buildCsv(request: RequestOptions, fields: string[], progress: (count: number) => void) {
  const response = await send("GET", ROUTE, request);
  const parts = [new Blob([csvHeader(fields)])];
  let [count, characters] = [0, 0];
  for await (const lines of readLines(response.body as ReadableStream<Uint8Array>)) {
    const rows = lines.filter(Boolean).map((line) => {
      const message = takeNotices(JSON.parse(line));
      if (message.error) throw new ApiError(message.error, 503, message.code, message.values);
      return csvRow({ ...message, topic: shownName(message.topic) }, fields);
    });
    const text = rows.join("");
    characters += text.length;
    if (characters > CSV_CHARACTERS_MAX) throw new Error(t.csvTooLarge);
    parts.push(new Blob([text]));
    count += rows.length;
    progress(count);
  }
  return { parts, count };
}
