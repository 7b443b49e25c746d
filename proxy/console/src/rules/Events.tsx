// The newest events of a rule's bus, each with the reason why the rule matches it or does not.

import { Inbox } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { dataText } from "../editor/events";
import { exact } from "../editor/exact";
import { textOf } from "../editor/json";
import { EventView } from "../editor/results";
import { t as shared } from "../editor/texts";
import {
  Badge,
  Card,
  type Column,
  CopyButton,
  common,
  Empty,
  Facts,
  FilterInput,
  ferromq,
  format,
  hrefWith,
  Loaded,
  Panel,
  param,
  type Schema,
  Split,
  Status,
  setParams,
  Table,
  Time,
  useQuery,
} from "../kit";
import { translated } from "../texts/reports";
import { Explained, firstFailure } from "./Explained";
import { type Rule, type Trial, tryRule, writable } from "./model";
import { t } from "./texts";

const EVENTS_SHOWN = 20;

/** The rule without its targets, whose requests these views do not need. */
const filterOf = (rule: Rule) => ({ ...writable(rule), targets: [] });

export function Events({ rule, publish }: { rule: Rule; publish: ComponentChildren }) {
  const query = useQuery([rule.bus, rule.name, rule.modifiedMs], (signal) =>
    tryRule(filterOf(rule), { limit: EVENTS_SHOWN, signal }),
  );
  const [id, setId] = useState("");
  const open = param("event");
  // Events of different sources can have the same id. Without a source, the newest one is shown.
  const source = param("source") || undefined;
  const idOf = (trial: Trial) => textOf(trial.event.id);
  const sourceOf = (trial: Trial) => textOf(trial.event.source);
  const isOpen = (trial: Trial) => idOf(trial) === open && (!source || sourceOf(trial) === source);
  const result = ({ explanation: { matched } }: Trial) => (
    <Status tone={matched ? "good" : undefined}>{matched ? t.match : t.noMatch}</Status>
  );
  const columns: (Column<Trial> | false)[] = [
    { title: t.stored(format.zone()), cell: (trial) => <Time ms={trial.storedMs} millis /> },
    { title: shared.type, class: "mono", optional: true, cell: (trial) => textOf(trial.event.type) },
    !open && {
      title: t.data,
      class: "mono muted",
      optional: true,
      cell: (trial) => dataText(trial.event).slice(0, 200),
    },
    { title: t.result, cell: result },
    {
      title: t.reason,
      class: "mono muted fill",
      optional: true,
      cell: (trial) => (trial.explanation.matched ? "" : firstFailure(trial)),
    },
  ];
  const find = (event: Event) => {
    event.preventDefault();
    setParams({ event: id.trim(), source: null }, { push: true });
  };
  const search = (
    <form onSubmit={find}>
      <FilterInput label={t.findEvent} value={id} onChange={setId} />
    </form>
  );
  return (
    <Split panel={open && <EventPanel rule={rule} id={open} source={source} />}>
      <Card class="roomy" title={t.newestEvents} note={t.newestEventsNote} actions={search}>
        <Loaded query={query}>
          {({ trials }) =>
            trials.length ? (
              <Table
                label={t.newestEvents}
                columns={columns}
                rows={trials}
                rowKey={(trial) => `${idOf(trial)} ${trial.storedMs}`}
                rowHref={(trial) => hrefWith({ event: idOf(trial), source: sourceOf(trial) })}
                current={`${open} ${trials.find(isOpen)?.storedMs}`}
              />
            ) : (
              <Empty
                icon={Inbox}
                action={publish}
                command={ferromq("event put", ['{"total": 42}'], { bus: rule.bus, type: "order.created" })}
              >
                {t.noEvents}
              </Empty>
            )
          }
        </Loaded>
      </Card>
    </Split>
  );
}

function EventPanel({ rule, id, source }: { rule: Rule; id: string; source: string | undefined }) {
  const query = useQuery([rule.bus, rule.name, rule.modifiedMs, id, source], async (signal) => {
    const trace = await exact("GET", "/v1/buses/{bus}/events/{event}", {
      path: { bus: rule.bus, event: id },
      query: { source },
      signal,
    });
    const [trial] = (await tryRule(filterOf(rule), { events: [trace.event], signal })).trials;
    const { matches = false, reason = "" } = trace.rules.find((one) => one.rule === rule.name) ?? {};
    // The trace also considers the schema of the bus and the properties that an event's JSON lacks.
    return {
      trace,
      explanation:
        trial?.explanation.matched === matches ? trial.explanation : { matched: matches, reason, predicates: [] },
    };
  });
  const footer = (
    <CopyButton kind="link" text={ferromq("event show", [id], { bus: rule.bus, source })}>
      {common.copyCommand}
    </CopyButton>
  );
  return (
    <Panel title={id} onClose={() => setParams({ event: null, source: null })} footer={footer}>
      <Loaded query={query}>
        {({ trace, explanation }) => (
          <>
            <section class="event-part">
              <h3>{explanation.matched ? t.whyMatch : t.whyNoMatch}</h3>
              <Explained explanation={explanation} event={trace.event} />
              {trace.storedMs < rule.modifiedMs && <p class="muted small">{t.predatesRule}</p>}
            </section>
            <Attempts
              attempts={trace.attempts.filter((attempt) => attempt.rule === rule.name)}
              isExpected={explanation.matched}
            />
            <section class="event-part">
              <Facts facts={[[t.stored(format.zone()), <Time key="" ms={trace.storedMs} millis />]]} />
              <EventView event={trace.event} />
            </section>
          </>
        )}
      </Loaded>
    </Panel>
  );
}

const ATTEMPTS_SHOWN = 20;

function Attempts({ attempts, isExpected }: { attempts: Schema<"EventTrace">["attempts"]; isExpected: boolean }) {
  if (attempts.length === 0 && !isExpected) return null;
  const tones = { delivered: "good", failed: "warn", waits: undefined, dead: "bad" } as const;
  return (
    <section class="event-part">
      <h3>{t.attempts}</h3>
      {attempts.length === 0 && <p class="muted">{t.noAttempts}</p>}
      {attempts.length > ATTEMPTS_SHOWN && <p class="muted small">{t.lastAttempts(ATTEMPTS_SHOWN, attempts.length)}</p>}
      {attempts.slice(-ATTEMPTS_SHOWN).map(({ target, attempt, outcome, atMs, status, error }, at) => (
        <div key={at}>
          <p class="row">
            <Badge tone={tones[outcome]}>{t.outcomes[outcome]}</Badge>
            <span class="grow clip">{t.attemptOf(attempt, target)}</span>
            {status ? <code>{status}</code> : null}
            <Time ms={atMs} millis />
          </p>
          {error && (
            <p class="muted small" translate={false}>
              {translated(error)}
            </p>
          )}
        </div>
      ))}
    </section>
  );
}
