// The parts of a stored message: its body as bytes or as one line, and its properties.
import { type Bytes, decode, encodeUtf8, fromBase64, guessGbk, hex, looksBinary } from "../body/bytes";
import { href, type Schema } from "../kit";
import { bytesOf } from "./record";
import { t } from "./texts";

export type Message = Schema<"Message">;

export const ORDER_KEY = "__SHARDINGKEY";
export const LITE_TOPIC = "__LITE_TOPIC";
export const PRIORITY = "_SYS_MSG_PRIORITY_";

/** The properties that clients and brokers add. They are listed separately, and are not sent again. */
const SYSTEM =
  /^(__|_SYS_|TIMER_|INNER_|POP_CK|DLQ_ORIGIN_|REAL_(TOPIC|QID)$|ORIGIN_(GROUP|MESSAGE_ID)$|TRAN_(MSG|PREPARED_QUEUE_OFFSET)$|(MIN|MAX)_OFFSET$|(KAFKA|KEYS|TAGS|WAIT|DELAY|CLUSTER|UNIQ_KEY|PGROUP|TRACE_ON|MSG_REGION|RETRY_TOPIC|RECONSUME_TIME|MAX_RECONSUME_TIMES|CONSUME_START_TIME|1ST_POP_TIME|BORN_TIMESTAMP|TRANSACTION_CHECK_TIMES|DUP_INFO|EXPECTED_KEY_OFFSET|E_T)$)/;

export function properties(message: Message, system: boolean): [string, string][] {
  return Object.entries(message.properties).filter(([name]) => SYSTEM.test(name) === system);
}

/** The body, without the long key or headers of a Kafka record. */
export function bodyBytes(message: Pick<Message, "body" | "bodyBase64" | "record">): Bytes {
  if (message.record?.value != null) return bytesOf(message.record.value);
  return message.bodyBase64 == null ? encodeUtf8(message.body ?? "") : fromBase64(message.bodyBase64);
}

/** The start of the body on one line: as text if it is UTF-8 or GBK, otherwise in hexadecimal. */
export function bodyLine(message: Pick<Message, "body" | "bodyBase64" | "decoded" | "record" | "tombstone">): string {
  if (message.tombstone) return `(${t.tombstone})`;
  if (message.record && bodyBytes(message).length === 0) return `(${t.emptyValue})`;
  if (message.decoded?.json != null) return message.decoded.json.slice(0, 200);
  const bytes = message.body == null || message.record?.value != null ? bodyBytes(message).subarray(0, 512) : undefined;
  const text = bytes ? (decode(bytes, "utf-8", true) ?? guessGbk(bytes, true)) : message.body?.slice(0, 512);
  if (text !== undefined && !looksBinary(text)) return text.replace(/[ \t\r\n]+/g, " ").slice(0, 200);
  return Array.from((bytes ?? encodeUtf8(text ?? "")).subarray(0, 48), hex).join(" ");
}

/** The name of one stored copy of a message. */
export const position = (at: { broker: string; queue: number; offset: number }) =>
  `${at.broker}:${at.queue}:${at.offset}`;

export const messageHref = (topic: string, id: string) => href(["topics", topic], { message: id });
