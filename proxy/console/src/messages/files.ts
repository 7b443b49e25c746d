// Reads files of messages for an import, and writes messages as CSV.
import { toBase64 } from "../body/bytes";
import { elements, fieldText, isJson, unquote } from "../body/json";
import { readLines } from "../body/lines";
import type { Schema } from "../kit";
import { csvLine } from "./csv";
import { bodyBytes, type Message } from "./message";
import { t } from "./texts";

type NewMessage = Schema<"NewMessage">;

/** `messages` are JSON lines or a JSON array in the form of an export. With `lines`, each line is a body. */
export type FileFormat = "messages" | "lines";

/** A batch ends after this many messages or characters. */
const BATCH = { messages: 500, characters: 4 << 20 };
/** A JSON array cannot be read in parts. */
const ARRAY_BYTES_MAX = 64 << 20;

/** Opens the browser's file dialog. */
export function chooseFile(use: (file: File) => void) {
  const input = document.createElement("input");
  input.type = "file";
  input.onchange = () => input.files?.[0] && use(input.files[0]);
  input.click();
}

const startOf = (file: Blob) => file.slice(0, 262_144).text();

export async function guessFormat(file: Blob): Promise<FileFormat> {
  const start = await startOf(file);
  const path = isArray(start) ? "$[0]" : "$";
  const has = (name: string) => fieldText(start, `${path}.${name}`)?.startsWith('"');
  return has("body") || has("bodyBase64") || has("tombstone") ? "messages" : "lines";
}

const isArray = (start: string) => /^\s*\[\s*[{\]]/.test(start);

/** Yields the messages of a file in batches. An error names the line or the element that is not a message. */
export async function* readBatches(file: Blob, format: FileFormat): AsyncGenerator<NewMessage[]> {
  const array = format === "messages" && isArray(await startOf(file));
  let batch: NewMessage[] = [];
  let [number, characters] = [0, 0];
  for await (const texts of array ? arrayElements(file) : fileLines(file)) {
    for (const text of texts) {
      number += 1;
      if (text.trim() === "") continue;
      const message = format === "lines" ? { body: text.replace(/\r$/, "") } : parse(text);
      if (!message) throw new Error((array ? t.badElement : t.badLine)(number));
      batch.push(message);
      characters += text.length;
      if (batch.length < BATCH.messages && characters < BATCH.characters) continue;
      yield batch;
      [batch, characters] = [[], 0];
    }
  }
  if (batch.length > 0) yield batch;
}

async function* fileLines(file: Blob): AsyncGenerator<string[]> {
  try {
    yield* readLines(file.stream());
  } catch (error) {
    throw error instanceof TypeError ? new Error(t.notUtf8) : error;
  }
}

async function* arrayElements(file: Blob): AsyncGenerator<Iterable<string>> {
  if (file.size > ARRAY_BYTES_MAX) throw new Error(t.arrayTooLarge);
  const chunks: string[] = [];
  for await (const lines of fileLines(file)) chunks.push(lines.join("\n"));
  const text = chunks.join("\n");
  if (!isJson(text)) throw new Error(t.badArray);
  yield elements(text);
}

function parse(text: string): NewMessage | undefined {
  try {
    const message = JSON.parse(text);
    return typeof (message.body ?? message.bodyBase64) === "string" || message.tombstone === true ? message : undefined;
  } catch {
    return undefined;
  }
}

const CSV_COLUMNS = ["topic", "broker", "queue", "offset", "id", "storedAt", "tag", "keys", "properties"];

/** The byte order mark makes spreadsheets read the file as UTF-8. */
export const csvHeader = (fields: string[]) => `\ufeff${csvLine([...CSV_COLUMNS, ...fields, "body", "bodyBase64"])}`;

export function csvRow(message: Message, fields: string[]): string {
  const { topic, broker, queue, offset, id, storedMs, tag, keys, properties, body, bodyBase64 } = message;
  const decoded = message.decoded?.json;
  const values = fields.map((path) => unquote(fieldText(decoded ?? body ?? "", path) ?? ""));
  const storedAt = new Date(storedMs).toISOString();
  const head = [topic, broker, queue, offset, id, storedAt, tag, keys.join(" "), JSON.stringify(properties)];
  const bodies = decoded == null ? [body, bodyBase64] : [decoded, toBase64(bodyBytes(message))];
  return csvLine([...head, ...values, ...bodies]);
}
