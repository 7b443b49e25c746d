// Shows the sample messages of an editor, and what became of each.

import { Check, ChevronLeft, ChevronRight, Minus, PencilLine, RefreshCw, X } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { JsonText } from "../body/BodyViewer";
import { Badge, Button, common, Dialog, Field, format, Notice, type Schema, TextArea, TextInput } from "../kit";
import { translated } from "../texts/reports";
import { attributes, dataText } from "./events";
import { fromInput, type JsonObject, textOf } from "./json";
import { t } from "./texts";

/** `absent` means that an earlier step removed the message. */
export type Fate = "passed" | "dropped" | "failed" | "absent";

export interface Choosing {
  chosen: number;
  onChoose: (index: number) => void;
}

export type TargetRequest = Schema<"RequestPreview">;

const FATE_ICONS = { passed: Check, dropped: Minus, failed: X, absent: undefined };
const LINE_MAX = 200;
/** The headers and properties that every delivery has, except for the event's attributes in an HTTP request. */
const ADDED = /^(ce_|ce-eb|eb[-_]|uniq_key$|idempotency-key$)/i;

/** One small button for each sample message, which shows its fate and chooses it. */
export function Strip({ fates, chosen, onChoose }: { fates: readonly Fate[] } & Choosing) {
  const move = (event: KeyboardEvent) => {
    const next = chosen + ({ ArrowRight: 1, ArrowLeft: -1 }[event.key] ?? Number.NaN);
    if (!fates[next]) return;
    onChoose(next);
    ((event.currentTarget as Element).children[next] as HTMLElement).focus();
  };
  return (
    <fieldset class="strip" aria-label={t.sampleMessages} onKeyDown={move}>
      {fates.map((fate, at) => {
        const [Icon, label] = [FATE_ICONS[fate], t.fates[fate](at + 1)];
        return (
          <button
            key={at}
            type="button"
            class={fate}
            aria-label={label}
            title={label}
            aria-pressed={at === chosen}
            tabIndex={at === chosen ? 0 : -1}
            onClick={() => onChoose(at)}
          >
            {Icon && <Icon class="icon" aria-hidden="true" />}
          </button>
        );
      })}
    </fieldset>
  );
}

export function ResultHead({ title, children }: { title: ComponentChildren; children?: ComponentChildren }) {
  return (
    <div class="row wrap result-head">
      <p class="grow" role="status">
        {title}
      </p>
      {children}
    </div>
  );
}

/** Shows one of several results, with buttons for the others. */
export function Paged<T>({ items, children }: { items: readonly T[]; children: (item: T) => ComponentChildren }) {
  const [wanted, setWanted] = useState(0);
  const at = Math.min(wanted, items.length - 1);
  const item = items[at];
  if (item === undefined) return null;
  return (
    <>
      {children(item)}
      {items.length > 1 && (
        <div class="row muted small">
          <Button
            kind="quiet"
            icon={ChevronLeft}
            label={common.previous}
            disabled={at === 0}
            onClick={() => setWanted(at - 1)}
          />
          {t.resultOf(format.count(at + 1), format.count(items.length))}
          <Button
            kind="quiet"
            icon={ChevronRight}
            label={common.next}
            disabled={at === items.length - 1}
            onClick={() => setWanted(at + 1)}
          />
        </div>
      )}
    </>
  );
}

function NamesAndValues({ pairs }: { pairs: readonly (readonly string[])[] }) {
  return (
    <ul class="attributes mono">
      {pairs.map(([name, value], at) => (
        <li key={at}>
          <span class="muted">{name}</span> {value}
        </li>
      ))}
    </ul>
  );
}

/** The attributes and data of an event. With `before`, only the attributes that have changed. */
export function EventView({ event, before }: { event: JsonObject; before?: JsonObject }) {
  const shown = attributes(event).filter(
    ([name, value]) => !before || (name !== "id" && textOf(before[name]) !== value),
  );
  return (
    <>
      {shown.length > 0 && <NamesAndValues pairs={shown} />}
      {event.data_base64 !== undefined && <p class="muted small">{t.binaryData}</p>}
      {dataText(event) ? <JsonText text={dataText(event)} /> : <p class="muted">{t.noData}</p>}
    </>
  );
}

export function RequestView({ request }: { request: TargetRequest }) {
  if (request.error) return <Failure reason={request.error} />;
  const added = request.headers.filter(([name = ""]) => ADDED.test(name));
  const isCut = new TextEncoder().encode(request.body).length < request.bodyBytes;
  return (
    <>
      <p class="mono request-head">{request.head}</p>
      <NamesAndValues pairs={request.headers.filter((header) => !added.includes(header))} />
      {request.body && <JsonText text={request.body} />}
      {isCut && <p class="muted small">{t.bodyCut(format.bytes(request.bodyBytes))}</p>}
      {added.length > 0 && (
        <details class="more">
          <summary class="small">
            <ChevronRight class="icon" aria-hidden="true" />
            {t.addedHeaders(added.length)}
          </summary>
          <NamesAndValues pairs={added} />
        </details>
      )}
    </>
  );
}

export function Failure({ reason }: { reason: string }) {
  return (
    <Notice tone="warn">
      <b>{t.becomesDeadLetter}</b> <span translate={false}>{translated(reason)}</span>
    </Notice>
  );
}

interface SampleProps extends Choosing {
  events: readonly JsonObject[];
  /** Whether the user typed the sample. */
  isExample: boolean;
  onExample: (event: JsonObject | undefined) => void;
  onRefresh: () => void;
  refreshLabel?: string;
  /** Describes a sample of other stored messages than the newest. */
  title?: string;
  /** The attribute that an example may set besides its data. */
  attribute: "type" | "tags";
  /** The sentence for a source without messages. */
  none: ComponentChildren;
}

/** The newest messages of the source. Choosing one follows it through the stages below. */
export function Sample({ events, chosen, onChoose, isExample, onExample, ...props }: SampleProps) {
  const [isTyping, setTyping] = useState(false);
  const current = events[chosen];
  return (
    <>
      <ResultHead
        title={isExample ? t.yourExample : events.length ? (props.title ?? t.newest(events.length)) : props.none}
      >
        <Button compact icon={PencilLine} onClick={() => setTyping(true)}>
          {t.tryExample}
        </Button>
        <Button compact icon={RefreshCw} onClick={isExample ? () => onExample(undefined) : props.onRefresh}>
          {isExample ? t.useStored : (props.refreshLabel ?? t.refresh)}
        </Button>
      </ResultHead>
      {events.length > 1 && (
        <fieldset class="sample" aria-label={t.sampleMessages}>
          {events.map((event, at) => (
            <button key={at} type="button" class="row mono" aria-pressed={at === chosen} onClick={() => onChoose(at)}>
              <span class="muted number">{at + 1}</span>
              {(event.tags ?? event.type) !== "rocketmq.message" && (
                <Badge>{textOf(event.tags ?? event.type).slice(0, 32)}</Badge>
              )}
              <span class="clip">{dataText(event).slice(0, LINE_MAX)}</span>
            </button>
          ))}
        </fieldset>
      )}
      {current && <EventView event={current} />}
      {isTyping && (
        <ExampleDialog from={current} attribute={props.attribute} onDone={onExample} onClose={() => setTyping(false)} />
      )}
    </>
  );
}

function ExampleDialog(props: {
  from?: JsonObject;
  attribute: "type" | "tags";
  onDone: (event: JsonObject) => void;
  onClose: () => void;
}) {
  const { data_base64: _, datacontenttype: __, ...from } = props.from ?? {};
  const [text, setText] = useState(from.data === undefined ? '{"status": "paid", "total": 120}' : dataText(from));
  const [label, setLabel] = useState(textOf(from[props.attribute]));
  const submit = () => {
    props.onDone({ ...from, [props.attribute]: label.trim() || undefined, data: fromInput(text) });
    props.onClose();
  };
  const footer = (
    <Button submit kind="primary">
      {t.useExample}
    </Button>
  );
  return (
    <Dialog title={t.tryExample} onClose={props.onClose} onSubmit={submit} footer={footer}>
      <Field label={t.body} hint={t.exampleHint}>
        <TextArea mono rows={8} value={text} onChange={setText} />
      </Field>
      <Field label={props.attribute === "type" ? t.eventType : t.tag}>
        <TextInput mono value={label} onChange={setLabel} />
      </Field>
    </Dialog>
  );
}
