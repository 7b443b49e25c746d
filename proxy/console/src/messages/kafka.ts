// Shows the binary keys and headers of Kafka records. Searches and copies keep the stored form.
import { fromBase64, hex } from "../body/bytes";

type Field = string | { base64: string };

function escaped(base64: string): string {
  const letter = (byte: number) => (byte >= 0x20 && byte < 0x7f ? String.fromCharCode(byte) : `\\x${hex(byte)}`);
  return Array.from(fromBase64(base64), letter).join("");
}

export function keyText(key: string): string {
  try {
    return (key.startsWith("base64:") && escaped(key.slice("base64:".length))) || key;
  } catch {
    return key;
  }
}

/** The headers that a property encodes, or else the property itself. Any producer can set it, so it may be malformed. */
export function headers([name, value]: [string, string]): [string, string][] {
  const text = (field: Field) => (typeof field === "string" ? field : escaped(field.base64));
  if (name !== "KAFKA_HEADERS") return [[name, value]];
  try {
    const list: [number, Field, Field | null][] = JSON.parse(value);
    return list.map((it) => [text(it[1]), text(it[2] ?? "null")]);
  } catch {
    return [[name, value]];
  }
}
