// Writes a list of topics as CSV.
import { csvLine } from "../messages/csv";
import type { Topic } from "./find";

const FIELDS = ["kind", "access", "compacted", "queues", "messages", "rate", "bytesRate", "groups", "waitMs"] as const;

/** A spreadsheet would turn names such as `007`, `1e5`, `2024-01`, `MAR-1` and `true` into numbers, dates or flags. */
const NOT_TEXT =
  /^(true|false|[\d%-]*(\de-?\d|(jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)[a-z]*-?\d|\d-?[a-z]{3})?[\d%-]*)$/i;

export function topicsCsv(topics: readonly Topic[]): string[] {
  const asText = (name: string) => (NOT_TEXT.test(name) ? `'${name}` : name);
  const line = (topic: Topic) =>
    csvLine([
      asText(topic.kafkaName ?? topic.name),
      ...FIELDS.map((field) => String(topic[field] ?? "")),
      topic.lastStoredMs == null ? "" : new Date(topic.lastStoredMs).toISOString(),
      String(topic.bytes ?? ""),
      String(topic.bytesEstimated),
    ]);
  return [csvLine(["name", ...FIELDS, "lastStored", "bytes", "bytesEstimated"]), ...topics.map(line)];
}
