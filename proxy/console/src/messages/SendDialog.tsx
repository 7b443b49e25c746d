// Sends one message, which can start as a copy of a stored message.
import { useState } from "preact/hooks";
import { type Bytes, decode, encodeUtf8, looksBinary, toBase64 } from "../body/bytes";
import {
  ActionDialog,
  Checkbox,
  Combo,
  curl,
  Field,
  ferromq,
  format,
  go,
  href,
  Notice,
  NumberInput,
  post,
  type Schema,
  Select,
  TextInput,
  toast,
  useGet,
} from "../kit";
import { BodyInput, type Draft, draftBytes, draftOf } from "./BodyInput";
import { bodyBytes, LITE_TOPIC, type Message, messageHref, ORDER_KEY, PRIORITY, properties } from "./message";
import { type Pair, PairList, repeatedName } from "./PairList";
import { encodingOf, type RecordForm, RecordInput, recordForm, recordOf } from "./RecordInput";
import { t } from "./texts";

const UNITS = { s: 1000, m: 60_000, h: 3_600_000 };

/** The command has a placeholder instead of a longer body. */
const COMMAND_BYTES_MAX = 4096;

interface Props {
  topic: string;
  from?: Message;
  /** The first content of the form, unless it starts as a copy. */
  initial?: { text: string; tag: string; pairs: Pair[] };
  onClose: () => void;
  onSent?: () => void;
}

export function SendDialog({ from, initial, onClose, onSent, ...props }: Props) {
  const [draft, setDraft] = useState<Draft>(() =>
    from ? draftOf(bodyBytes(from), from.id) : { kind: "text", text: initial?.text ?? "" },
  );
  const [form, setForm] = useState({
    topic: props.topic,
    tag: from?.record ? "" : (from?.tag ?? initial?.tag ?? ""),
    keys: from?.record ? "" : (from?.keys.join(" ") ?? ""),
    orderBy: from?.properties[ORDER_KEY] ?? "",
    liteTopic: from?.properties[LITE_TOPIC] ?? "",
    priority: from?.properties[PRIORITY] ?? "",
    delay: undefined as number | undefined,
    unit: "s" as keyof typeof UNITS,
    pairs: (from?.record ? [] : from ? properties(from, false) : (initial?.pairs ?? [])) as Pair[],
    isRecord: from?.record != null,
    isTombstone: from?.tombstone === true,
  });
  const [record, setRecord] = useState(() => recordForm(from?.record));
  const [isDecoded, setDecoded] = useState(false);
  const changeRecord = (changed: RecordForm) => {
    // A copy starts with the stored bytes, and a subject needs their JSON.
    if (changed.subject && !isDecoded && from?.decoded?.json != null) {
      setDraft({ kind: "text", text: from.decoded.json });
      setDecoded(true);
    }
    setRecord(changed);
  };
  const bind = <Name extends keyof typeof form>(name: Name) => ({
    value: form[name],
    onChange: (value: (typeof form)[Name]) => setForm((old) => ({ ...old, [name]: value })),
  });
  const topic = form.topic.trim();
  const once = { refreshMs: 0, keep: true, delayMs: topic === props.topic ? 0 : 200 };
  const topics = useGet("/v1/topics", from ? { query: { q: topic, limit: 20 } } : null, once);
  const target = useGet("/v1/topics/{topic}", topic ? { path: { topic } } : null, once);
  const { kind, compacted } = target.data ?? {};
  // A field is shown if the topic's type needs it or allows it.
  const takes = (wanted: Schema<"TopicKind">) => kind === wanted || [undefined, "mixed", "unspecified"].includes(kind);
  const known = kind !== undefined || !target.loading;
  const { isRecord } = form;
  const isTombstone = isRecord && form.isTombstone;
  const encoding = isRecord ? encodingOf(record) : {};
  const pairs = isRecord ? [] : form.pairs;
  const bytes = isTombstone ? encodeUtf8("") : draftBytes(draft);
  // Kafka's producers differ in their hash, and only a record in the same partition replaces a value.
  const hasPartitions = compacted && target.data?.brokers[0]?.attributes["key.partitioner"] !== undefined;
  const key = JSON.stringify(isRecord ? record.key : form.keys);
  const [firstKey] = useState(key);
  const [chosen, setChosen] = useState<{ partition: number | undefined }>();
  const original = from?.topic === topic && key === firstKey ? from.queue : undefined;
  const partition = hasPartitions ? (chosen ? chosen.partition : original) : undefined;
  const special = [
    kind === "lite" && [LITE_TOPIC, form.liteTopic],
    kind === "priority" && [PRIORITY, form.priority],
  ].filter(Boolean) as string[][];
  const head: Schema<"NewMessage"> = {
    ...(isRecord
      ? { record: recordOf(record), tombstone: isTombstone || undefined }
      : { tag: form.tag || undefined, keys: form.keys.split(" ").filter(Boolean) }),
    partition,
    orderBy: (takes("fifo") && form.orderBy) || undefined,
    delayMs: takes("delay") && form.delay ? Math.round(form.delay * UNITS[form.unit]) : undefined,
    properties: Object.fromEntries([...pairs.filter(([name]) => name), ...special]),
  };
  const submit = (dryRun?: true) =>
    post("/v1/topics/{topic}/messages", {
      path: { topic },
      query: { dryRun, ...encoding },
      raw: JSON.stringify([{ ...head, bodyBase64: toBase64(bytes as Bytes) }]),
      headers: { "content-type": "application/json" },
    });
  const run = async () => {
    // The server would leave out a property with a reserved name, and store the message without it.
    const reserved = pairs.length > 0 ? (await submit(true)).ignoredProperties : [];
    if (reserved.length > 0) throw new Error(t.reservedProperties(format.list(reserved)));
    return submit();
  };
  const sent = ({ ids: [id], unconfirmed }: Schema<"Imported">) => {
    const to = head.delayMs ? href(["delayed"], { topic }) : messageHref(topic, id ?? "");
    const text = unconfirmed > 0 ? t.unconfirmed(unconfirmed) : head.delayMs ? t.scheduled(topic) : t.sent(topic);
    toast(text, { tone: unconfirmed > 0 ? "warn" : "good", action: { label: t.showIt, run: () => go(to) } });
    onSent?.();
  };
  return (
    <ActionDialog
      wide
      title={from ? t.sendCopy : t.sendTo(topic)}
      action={t.send}
      needs={["Pub", `Topic:${topic}`]}
      disabled={bytes ? repeatedName(pairs) : t.invalidBase64}
      command={
        bytes && command(topic, head, bytes.length > 0 || compacted || isRecord ? bytes : encodeUtf8("BODY"), encoding)
      }
      run={run}
      onDone={sent}
      onClose={onClose}
    >
      {from && (
        <Field label={t.topic} hint={t.copyHint}>
          <Combo required suggestions={topics.data?.items.map((it) => it.name) ?? []} {...bind("topic")} />
        </Field>
      )}
      {kind === "transaction" && <Notice tone="warn">{t.transactionTopic}</Notice>}
      {!isTombstone && <BodyInput required={!compacted && !isRecord} draft={draft} onChange={setDraft} />}
      <div class="row wrap">
        <Checkbox label={t.asRecord} {...bind("isRecord")} />
        {isRecord && <Checkbox label={t.asTombstone} {...bind("isTombstone")} />}
      </div>
      {isRecord && <RecordInput value={record} keyJson={from?.decodedKey?.json ?? undefined} onChange={changeRecord} />}
      <div class="fields">
        {!isRecord && (
          <>
            <Field label={t.tag} hint={t.tagHint}>
              <TextInput mono {...bind("tag")} />
            </Field>
            <Field label={t.keys} hint={t.keysHint}>
              <TextInput mono required={compacted} {...bind("keys")} />
            </Field>
          </>
        )}
        {hasPartitions && (
          <Field label={t.targetPartition} hint={t.targetPartitionHint}>
            <NumberInput min={0} value={partition} onChange={(partition) => setChosen({ partition })} />
          </Field>
        )}
        {takes("fifo") && known && (
          <Field label={t.orderKey} hint={t.orderKeyHint}>
            <TextInput mono required={kind === "fifo"} {...bind("orderBy")} />
          </Field>
        )}
        {takes("delay") && known && (
          <div class="with-unit">
            <Field label={t.delay}>
              <NumberInput min={0} step="any" required={kind === "delay"} {...bind("delay")} />
            </Field>
            <Select
              label={t.unit}
              options={[
                ["s", t.units.s],
                ["m", t.units.m],
                ["h", t.units.h],
              ]}
              {...bind("unit")}
            />
          </div>
        )}
        {kind === "lite" && (
          <Field label={t.liteTopic}>
            <TextInput mono required {...bind("liteTopic")} />
          </Field>
        )}
        {kind === "priority" && (
          <Field label={t.priority} hint={t.priorityHint}>
            <TextInput mono required {...bind("priority")} />
          </Field>
        )}
      </div>
      {!isRecord && (
        <PairList label={t.properties} add={t.addProperty} pairs={form.pairs} onChange={bind("pairs").onChange} />
      )}
    </ActionDialog>
  );
}

function command(
  topic: string,
  head: Schema<"NewMessage">,
  bytes: Bytes,
  query: Record<string, string | undefined>,
): string {
  const { tag, orderBy, delayMs } = head;
  const properties = Object.entries(head.properties ?? {});
  const text = bytes.length <= COMMAND_BYTES_MAX ? decode(bytes, "utf-8") : undefined;
  if (
    head.record ||
    head.partition !== undefined ||
    text === undefined ||
    looksBinary(text) ||
    ["", "-"].includes(text) ||
    properties.some(([name]) => name.includes("="))
  ) {
    const small = bytes.length <= COMMAND_BYTES_MAX;
    return curl("POST", "/v1/topics/{topic}/messages", {
      path: { topic },
      query,
      body: [{ ...head, bodyBase64: small ? toBase64(bytes) : "BASE64" }],
    });
  }
  return ferromq("pub", [topic, text], {
    tag,
    key: head.keys?.join(" "),
    property: properties.map(([name, value]) => `${name}=${value}`),
    "order-by": orderBy,
    delay: delayMs ? (delayMs % 1000 ? `${delayMs}ms` : `${delayMs / 1000}s`) : null,
  });
}
