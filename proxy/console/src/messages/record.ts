// Shows the key and the headers of a Kafka record, as the server gives them.
import { encodeUtf8, fromBase64, hex } from "../body/bytes";
import type { Schema } from "../kit";

export type RecordBytes = Schema<"RecordBytes">;

type Keyed = Pick<Schema<"Message">, "keys" | "record" | "decodedKey">;

export const bytesOf = (field: RecordBytes) =>
  typeof field === "string" ? encodeUtf8(field) : fromBase64(field.base64);

/** Text stays as it is, and binary data gets escapes such as `\x00`. */
export function fieldText(field: RecordBytes): string {
  const letter = (byte: number) => (byte >= 0x20 && byte < 0x7f ? String.fromCharCode(byte) : `\\x${hex(byte)}`);
  return typeof field === "string" ? field : Array.from(bytesOf(field), letter).join("");
}

/** The one key of a record, or else the keys of a message. */
export function keyText({ keys, record, decodedKey }: Keyed): string {
  if (!record) return keys.join(" ");
  return decodedKey?.json ?? (record.key == null ? "" : fieldText(record.key) || '""');
}

/** The number that a binary key would be if one of Java's integer serializers has written it. */
export function asInteger(key: RecordBytes): [format: "int32" | "int64", number: string] | undefined {
  if (typeof key === "string") return undefined;
  const view = new DataView(bytesOf(key).buffer);
  if (view.byteLength === 4) return ["int32", String(view.getInt32(0))];
  return view.byteLength === 8 ? ["int64", String(view.getBigInt64(0))] : undefined;
}
