// One message beside a list: its identity, properties and body, and its state in every consumer.

import { ChevronDown, ChevronUp } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { type BodyField, visible } from "../body/BodyViewer";
import {
  Badge,
  Button,
  CopyButton,
  type Fact,
  Facts,
  ferromq,
  format,
  get,
  href,
  Loaded,
  Notice,
  Panel,
  useQuery,
} from "../kit";
import { translated } from "../texts/reports";
import { MessageBody } from "./MessageBody";
import { LITE_TOPIC, type Message, ORDER_KEY, PRIORITY, properties } from "./message";
import { ResendDialog } from "./ResendDialog";
import { asInteger, fieldText, keyText } from "./record";
import { SendDialog } from "./SendDialog";
import { Trace } from "./Trace";
import { termValue } from "./terms";
import { t } from "./texts";
import "./messages.css";

interface Props {
  topic: string;
  /** `topic` names an archive. */
  isArchive?: boolean;
  /** Either id of the message, or its position. */
  id: string;
  onClose: () => void;
  /** Opens the neighbours of the message in the list. */
  steps?: { above?: () => void; below?: () => void; oldestFirst: boolean };
  onSent?: () => void;
  marked?: string[];
  fieldActions?: (field: BodyField) => ComponentChildren;
  /** Sections that come before those of the message. */
  children?: ComponentChildren;
}

export function MessagePanel({ topic, id, steps, isArchive, ...props }: Props) {
  const load = (signal: AbortSignal) =>
    isArchive
      ? get("/v1/archives/{archive}/messages/{id}", { path: { archive: topic, id }, signal })
      : get("/v1/topics/{topic}/messages/{id}", { path: { topic, id }, signal });
  const query = useQuery([topic, id, isArchive], load, { refreshMs: 0 });
  const [editing, setEditing] = useState(false);
  const [resending, setResending] = useState(false);
  const message = query.data;
  const actions = steps && (
    <>
      <Button
        kind="quiet"
        icon={ChevronUp}
        label={steps.oldestFirst ? t.earlier : t.later}
        disabled={!steps.above}
        onClick={steps.above}
      />
      <Button
        kind="quiet"
        icon={ChevronDown}
        label={steps.oldestFirst ? t.later : t.earlier}
        disabled={!steps.below}
        onClick={steps.below}
      />
    </>
  );
  const footer = message && !isArchive && (
    <>
      <CopyButton kind="link" text={ferromq("message find", [topic], { id: message.id })}>
        {t.copyCommand}
      </CopyButton>
      <span class="end" />
      <CopyButton text={() => location.href}>{t.copyLink}</CopyButton>
      {!message.held && !message.topic.startsWith("%DLQ%") && (
        <Button compact onClick={() => setResending(true)}>
          {t.resend}
        </Button>
      )}
      <Button compact needs={["Pub", `Topic:${originalTopic(message)}`]} onClick={() => setEditing(true)}>
        {t.editAndSend}
      </Button>
    </>
  );
  return (
    <>
      <Panel
        title={(message?.record ? keyText(message).slice(0, 200) : message?.keys[0]) || t.message}
        onClose={props.onClose}
        actions={actions}
        footer={footer}
      >
        {props.children}
        <Loaded query={query} rows={8}>
          {(message) => (
            <div key={message.position} class="message">
              <section class="stack">
                {message.held && !props.children && (
                  <Notice>{message.heldState ? t.heldStates[message.heldState] : t.heldBack[message.held]}</Notice>
                )}
                <Identity message={message} archive={isArchive ? topic : undefined} />
              </section>
              <MessageBody message={message} marked={props.marked} fieldActions={props.fieldActions} />
              {!isArchive && <Trace topic={topic} id={message.position} />}
            </div>
          )}
        </Loaded>
      </Panel>
      {resending && message && (
        <ResendDialog message={message} original={originalTopic(message)} onClose={() => setResending(false)} />
      )}
      {editing && message && (
        <SendDialog
          topic={originalTopic(message)}
          from={message}
          onClose={() => setEditing(false)}
          onSent={props.onSent}
        />
      )}
    </>
  );
}

/** The topic to which the producer sent a message that is now a retry or a dead letter. */
function originalTopic({ topic, properties }: Message): string {
  return /^%(DLQ|RETRY)%/.test(topic) ? (properties.RETRY_TOPIC ?? properties.DLQ_ORIGIN_TOPIC ?? topic) : topic;
}

/** The end of the year 9999. A record can have any timestamp. */
const TIME_MS_MAX = 253_402_300_799_999;

const exactTime = (ms: number) => (
  <span class="mono">{`${format.date(ms)} ${format.clock(ms)}${format.millis(ms)} ${format.zone(ms)}`}</span>
);

function Identity({ message, archive }: { message: Message; archive?: string }) {
  const { topic, broker, queue, offset, keys, tag, record, decodedKey } = message;
  const browse = (params: Record<string, string | number>) =>
    archive ? href(["rules", "archive"], { name: archive, ...params }) : href(["topics", topic], params);
  const search = (q: string, text: string) => (
    <a class="mono term" href={browse({ q })} title={t.findSame}>
      {visible(text)}
    </a>
  );
  const special = (label: string, name: string): Fact | false => {
    const value = message.properties[name];
    return value !== undefined && [label, <span class="mono">{visible(value)}</span>];
  };
  const pairs = (list: [string, string][]) =>
    list.map(([name, value], at) => (
      <li key={at} class="mono">
        <span class="muted">{visible(name)}=</span>
        {visible(value)}
      </li>
    ));
  const own = record ? [] : properties(message, false);
  const system = properties(message, true).filter(([name]) => !record || !["KAFKA", "KEYS"].includes(name));
  const headers = record?.headers ?? [];
  const integer = record?.key != null && !decodedKey && asInteger(record.key);
  return (
    <div>
      <Facts
        facts={[
          [
            t.id,
            <span class="copyable">
              <span class="mono">{message.id}</span>
              <CopyButton text={message.id} label={t.copyId} />
            </span>,
          ],
          !message.held && [
            t.place,
            <a class="term" href={browse({ broker, queue, offset, message: message.position })} title={t.showInQueue}>
              {record?.partition == null
                ? t.placeOf(broker, queue, format.count(offset))
                : t.partitionOf(record.partition, format.count(offset))}
            </a>,
          ],
          !!tag && [t.tag, search(`tag:${termValue(tag)}`, tag)],
          record?.key != null && [
            t.key,
            <span class="row wrap">
              {search(`key:${termValue(message.properties.KEYS ?? "")}`, keyText(message))}
              {integer && <span class="muted">{t.asInteger(...integer)}</span>}
              {decodedKey?.error && (
                <span class="muted">
                  {t.undecodable} <span translate={false}>{translated(decodedKey.error)}</span>
                </span>
              )}
            </span>,
          ],
          record?.timestampMs != null && [
            t.timestamp,
            record.timestampMs >= 0 && record.timestampMs <= TIME_MS_MAX
              ? exactTime(record.timestampMs)
              : String(record.timestampMs),
          ],
          headers.length > 0 && [
            t.headers,
            <ul class="pairs" tabIndex={headers.length > 6 ? 0 : undefined}>
              {headers.map(({ name, value }, at) => (
                <li key={at} class="mono">
                  <span class="muted">{visible(fieldText(name))}=</span>
                  {value == null ? <i class="muted">null</i> : visible(fieldText(value))}
                </li>
              ))}
            </ul>,
          ],
          !record &&
            keys.length > 0 && [
              t.key,
              <span class="row wrap">{keys.map((key) => search(`key:${termValue(key)}`, key))}</span>,
            ],
          special(t.orderKey, ORDER_KEY),
          special(t.liteTopic, LITE_TOPIC),
          special(t.priority, PRIORITY),
          message.reconsumeTimes > 0 && [t.failures, <Badge tone="warn">{message.reconsumeTimes}</Badge>],
          own.length > 0 && [
            t.properties,
            <ul class="pairs" tabIndex={own.length > 6 ? 0 : undefined}>
              {pairs(own)}
            </ul>,
          ],
        ]}
      />
      <details>
        <summary class="muted small">{t.moreFacts}</summary>
        <Facts
          facts={[
            [t.producer, <span class="mono">{message.bornHost.replace(/:0$/, "")}</span>],
            [t.stepKinds.sent, exactTime(message.bornMs)],
            [t.stored, exactTime(message.storedMs)],
            [t.offsetId, <span class="mono">{message.offsetId}</span>],
            [t.system, <ul>{pairs(system)}</ul>],
          ]}
        />
      </details>
    </div>
  );
}
