// The timeline of a message: its recorded steps in time order, then the states for which no time is recorded.
import {
  Circle,
  CircleCheck,
  CircleDashed,
  CircleHelp,
  CircleMinus,
  CircleX,
  Clock,
  type LucideIcon,
  Radio,
  RotateCw,
  Undo2,
} from "lucide-preact";
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { hasOwnName } from "../dead/consumer";
import { Button, format, href, Loaded, Notice, type Schema, shownName, type Tone, useGet, useNow } from "../kit";
import { translated } from "../texts/reports";
import { t } from "./texts";

type Consumer = Schema<"TraceConsumer">;
type Step = Schema<"TraceStep">;
type Mark = readonly [LucideIcon, Tone | "muted"];

/** In the order of the list: the states that need attention come first. */
const STATES: Record<Consumer["state"], Mark> = {
  dead: [CircleX, "bad"],
  retrying: [RotateCw, "warn"],
  inFlight: [CircleDashed, "muted"],
  waiting: [Clock, "muted"],
  consumed: [CircleCheck, "good"],
  passed: [CircleHelp, "muted"],
  purged: [CircleX, "muted"],
  filtered: [CircleMinus, "muted"],
  broadcast: [Radio, "muted"],
  unknown: [CircleHelp, "muted"],
};

const STEPS: Record<Step["kind"], Mark> = {
  sent: [Circle, "muted"],
  due: [Clock, "muted"],
  stored: [CircleCheck, "good"],
  received: [CircleDashed, "muted"],
  delivered: [CircleCheck, "good"],
  failed: [CircleX, "warn"],
  postponed: [Clock, "warn"],
  retried: [RotateCw, "warn"],
  dead: [CircleX, "bad"],
  redriven: [Undo2, "muted"],
};

const OUTCOMES: Record<Schema<"DeliveryOutcome">, Mark> = {
  open: [CircleDashed, "muted"],
  pulled: [Circle, "muted"],
  acknowledged: [CircleCheck, "good"],
  returned: [RotateCw, "warn"],
  released: [Undo2, "muted"],
  expired: [Clock, "warn"],
  dead: [CircleX, "bad"],
};

/** A consumer in one of these states has just made the step, so one entry shows both. */
const RESULTS: Partial<Record<Step["kind"], Consumer["state"][]>> = {
  delivered: ["consumed"],
  dead: ["dead"],
  received: ["inFlight", "retrying"],
};

/** Longer lists are shortened until the user asks for all of them. */
const SHOWN_MAX = 8;

export function Trace({ topic, id }: { topic: string; id: string }) {
  const query = useGet("/v1/topics/{topic}/messages/{id}/trace", { path: { topic, id } });
  return (
    <section class="trace">
      <h3>{t.trace}</h3>
      <Loaded query={query} rows={3}>
        {(trace) => <Trail trace={trace} />}
      </Loaded>
    </section>
  );
}

const keyOf = (it: Step["consumer"]) => JSON.stringify([it?.kind, it?.bus, it?.name, it?.target]);

function Trail({ trace: { message, timeline, consumers, warnings } }: { trace: Schema<"MessageTrace"> }) {
  const [all, setAll] = useState(false);
  // The timeline of a retry or a dead letter starts with the original message.
  const storedMs = timeline.find((it) => it.kind === "stored")?.atMs ?? message.storedMs;
  const latest = new Map(timeline.map((step) => [keyOf(step.consumer), step]));
  const rank = (it: Consumer) => Object.keys(STATES).indexOf(it.state);
  const states = consumers
    .toSorted((a, b) => rank(a) - rank(b))
    .map((consumer) => {
      const step = latest.get(keyOf(consumer));
      const isResult = step && !step.delivery && RESULTS[step.kind]?.includes(consumer.state);
      return { consumer, step: isResult ? step : undefined };
    });
  const resultOf = new Map(states.map(({ step, consumer }) => [step, consumer]));
  const storedAtOnce = ({ kind, atMs }: Step) =>
    kind === "sent" && timeline[1]?.kind === "stored" && Math.abs(storedMs - atMs) < 1000;
  const steps = timeline.filter((step) => !storedAtOnce(step));
  const untimed = states.filter(({ step }) => !step);
  // A long history keeps its beginning, its end, and the failures that still hold.
  const needsAttention = (step: Step) => ["dead", "retrying"].includes(resultOf.get(step)?.state ?? "");
  const shownSteps = steps.filter(
    (step, at) => all || at < 2 || at >= steps.length - (SHOWN_MAX - 2) || needsAttention(step),
  );
  const shownStates = all ? untimed : untimed.slice(0, SHOWN_MAX);
  const hidden = steps.length - shownSteps.length + untimed.length - shownStates.length;
  return (
    <>
      <ol class="trail">
        {shownSteps.map((step, index) => {
          const consumer = resultOf.get(step);
          return consumer ? (
            <StateEntry key={keyOf(consumer)} consumer={consumer} step={step} storedMs={storedMs} />
          ) : (
            <StepEntry key={index} step={step} storedMs={storedMs} />
          );
        })}
      </ol>
      {shownStates.length > 0 && (
        <>
          <p class="muted small trail-now">{t.presentState}</p>
          <ul class="trail">
            {shownStates.map((state) => (
              <StateEntry key={keyOf(state.consumer)} {...state} storedMs={storedMs} />
            ))}
          </ul>
        </>
      )}
      {consumers.length === 0 && !message.held && warnings.length === 0 && <p class="muted small">{t.noConsumer}</p>}
      {hidden > 0 && (
        <Button kind="link" compact onClick={() => setAll(true)}>
          {t.showAll(hidden)}
        </Button>
      )}
      {warnings.map((warning) => (
        <Notice key={warning} tone="warn">
          {translated(warning)}
        </Notice>
      ))}
    </>
  );
}

function StepTime({ step: { atMs, consumer }, storedMs }: { step: Step; storedMs: number }) {
  return (
    <time title={format.dateTime(atMs)}>
      {!consumer || atMs < storedMs
        ? format.time(atMs) + format.millis(atMs)
        : t.after(format.duration(atMs - storedMs))}
    </time>
  );
}

function StepEntry({ step, storedMs }: { step: Step; storedMs: number }) {
  const { delivery } = step;
  const facts = [
    step.attempt != null && step.attempt > 0 && t.attempt(step.attempt),
    delivery?.client && t.byClient(delivery.client),
    delivery?.user && t.byUser(delivery.user),
    step.status != null && `HTTP ${step.status}`,
    step.tookMs != null && format.duration(step.tookMs),
  ].filter(Boolean);
  const own = !step.consumer;
  return (
    <Entry
      mark={delivery ? OUTCOMES[delivery.outcome] : STEPS[step.kind]}
      end={<StepTime step={step} storedMs={storedMs} />}
      detail={own ? undefined : [...facts, step.detail && translated(step.detail)].filter(Boolean).join(" · ")}
    >
      {step.consumer && <Name consumer={step.consumer} />}{" "}
      <span class={own ? undefined : "muted"}>{delivery ? t.outcomes[delivery.outcome] : t.stepKinds[step.kind]}</span>{" "}
      {step.kind === "sent" && step.detail && <span class="muted mono">{step.detail.replace(/:0$/, "")}</span>}
    </Entry>
  );
}

function StateEntry({ consumer, step, storedMs }: { consumer: Consumer; step: Step | undefined; storedMs: number }) {
  const { state, attempts, ahead, nextAttemptMs, kind, name } = consumer;
  const now = useNow(nextAttemptMs == null ? 60_000 : 1000);
  const next = nextAttemptMs != null && nextAttemptMs > now && t.nextAttempt(format.relative(nextAttemptMs));
  const end =
    state === "dead" ? (
      <>
        <a
          class="link"
          href={href(["dead-letters"], { kind, name: kind === "rule" ? `${consumer.bus}/${name}` : name })}
        >
          {t.deadLetters}
        </a>{" "}
        {step && <StepTime step={step} storedMs={storedMs} />}
      </>
    ) : (
      next ||
      (state === "waiting" && ahead != null && (ahead > 0 ? t.ahead(ahead) : t.isNext)) ||
      (step && <StepTime step={step} storedMs={storedMs} />)
    );
  const tries = attempts != null && (attempts > 1 || state === "retrying") && t.attempts(attempts);
  return (
    <Entry
      mark={STATES[state]}
      end={end}
      detail={[tries, consumer.detail && translated(consumer.detail)].filter(Boolean).join(" · ")}
    >
      <Name consumer={consumer} />{" "}
      <span class="muted">{state === "consumed" ? t.consumedBy[kind] : t.states[state]}</span>
    </Entry>
  );
}

function Name({ consumer }: { consumer: Schema<"ConsumerName"> }) {
  const { kind, name, bus, target } = consumer;
  const path = { group: ["groups", name], rule: ["rules", bus ?? "", name], flow: ["flows", name] }[kind];
  return (
    <a class="term" href={href(path)}>
      {kind === "group" ? shownName(name) : t.consumerNames[kind](name)}
      {hasOwnName(target) && ` → ${target}`}
    </a>
  );
}

function Entry(props: { mark: Mark; end: ComponentChildren; detail?: string; children: ComponentChildren }) {
  const [Icon, tone] = props.mark;
  return (
    <li>
      <Icon class={`icon ${tone}`} aria-hidden="true" />
      <div>
        {props.children}
        {props.detail && (
          <p class="muted small" translate={false}>
            {props.detail}
          </p>
        )}
      </div>
      <span class={`small ${tone === "warn" ? tone : "muted"}`}>{props.end}</span>
    </li>
  );
}
