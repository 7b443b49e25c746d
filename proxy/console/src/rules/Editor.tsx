// The form that creates or changes a rule, with its matches among real events and the requests of its targets.

import { CalendarClock, Filter as FilterIcon, LogIn, Plus } from "lucide-preact";
import { useState } from "preact/hooks";
import { roundedInRule } from "../editor/digits";
import { type Draft, useDraft, useKeys, useValue } from "../editor/draft";
import { EditorPage, showMistake } from "../editor/EditorPage";
import { type SampleField, sampleFields } from "../editor/events";
import { applyCommand, type Exact, exact } from "../editor/exact";
import { Filter, filterSummary } from "../editor/Filter";
import { Choice, literally, More, Pairs, Text } from "../editor/inputs";
import { get, items, type Json, type JsonObject, type Mistake, stringify, textOf } from "../editor/json";
import { plain } from "../editor/notations";
import { parameterText } from "../editor/parameter";
import { type Choosing, type Fate, RequestView, ResultHead, Sample, Strip } from "../editor/results";
import { focusStage, Hint, Stage } from "../editor/Stage";
import { Start } from "../editor/Start";
import { SAMPLE_SIZE, type Sampling, TYPING_MS, useSampling } from "../editor/sampling";
import { timeZones, VISIBLE } from "../editor/suggestions";
import { newTarget, Target, targetIcon } from "../editor/Target";
import { t as shared } from "../editor/texts";
import {
  Badge,
  Button,
  Card,
  Command,
  common,
  ErrorNote,
  errorText,
  ferromq,
  format,
  href,
  Notice,
  post,
  put,
  type Schema,
  Segments,
  useAction,
  useGet,
  useQuery,
} from "../kit";
import { Explained } from "./Explained";
import { mistakeOf, onRule, type Rule, ruleHref, type Trial, tryRule } from "./model";
import { unfinished, useSaving } from "./saving";
import { t } from "./texts";

type Outcome = { trials?: Trial[]; times?: string[]; warnings?: string[]; mistake?: Mistake; error?: unknown };

interface Parts extends Choosing {
  draft: Draft;
  trials: Trial[];
  fields: SampleField[];
}

const FILTER_KEYS = ["pattern", "dialect", "expr", "cesql", "sql", "tags"];
const SCHEDULE_KEYS = ["schedule", "timeZone", "missed"];
const places = (keys: string[]) => keys.map((key) => [key]);
const only = (rule: JsonObject, keys: string[]): JsonObject => Object.fromEntries(keys.map((key) => [key, rule[key]]));

/** Tries the whole draft. If a part is wrong, tries the parts before it, so that their results remain visible. */
async function evaluate(draft: JsonObject, { pin, example, loaded }: Sampling, signal: AbortSignal): Promise<Outcome> {
  const outcome: Outcome = { mistake: unfinished(draft) };
  const selection = [...FILTER_KEYS, ...SCHEDULE_KEYS];
  for (const keys of [[...selection, "targets"], selection, []]) {
    const rule = { bus: draft.bus, name: "draft", ...only(draft, keys) };
    if (unfinished(rule)) continue;
    try {
      const { trials, untilMs, warnings } = await tryRule(rule, {
        events: example ? [example] : loaded,
        limit: SAMPLE_SIZE,
        untilMs: pin.untilMs,
        signal,
      });
      if (trials.length > 0) pin.untilMs = untilMs;
      if (keys.length === 0 || !draft.schedule) return { ...outcome, trials, warnings };
      const body = { schedule: textOf(draft.schedule), timeZone: textOf(draft.timeZone) || undefined };
      return {
        ...outcome,
        trials,
        warnings,
        times: (await post("/v1/test-schedule", { body, signal })).next,
      };
    } catch (error) {
      if (!mistakeOf(error)) return { ...outcome, error };
      outcome.mistake = mistakeOf(error);
    }
  }
  return outcome;
}

/** The name that a rule gets unless the user types one. */
function suggestedName(rule: JsonObject): string {
  const config = get(rule, ["targets", 0, "config"]);
  const url = parameterText(get(config, ["url"])).match(
    /^https?:\/\/(?:[^/@]*@)?(?:www\.|api\.)?([a-z][\w-]*)?[^/]*\/?([\w-]*)/i,
  );
  const to =
    parameterText(get(config, ["topic"]) ?? get(config, ["bus"])).match(/^[\w.-]*\w/)?.[0] ||
    url?.[2] ||
    url?.[1] ||
    get(rule, ["targets", 0, "type"]);
  return `to-${to}`.replace(/[^\w.-]+/g, "_").slice(0, 64);
}

/** `saved` is the rule that the editor changes. Without it, the editor creates a rule. */
export default function Editor({ initial, draftKey, saved }: { initial: JsonObject; draftKey: string; saved?: Rule }) {
  const draft = useDraft(initial, draftKey);
  const rule = saved ?? {
    bus: textOf(draft.root.bus) || "default",
    name: textOf(draft.root.name) || suggestedName(draft.root),
  };
  const definition: JsonObject = { bus: rule.bus, name: rule.name, ...draft.root };
  const sampling = useSampling(rule.bus);
  const key = [
    stringify({ ...definition, name: undefined, description: undefined }),
    unfinished(definition),
    sampling.round,
    stringify(sampling.example),
  ];
  const query = useQuery(key, (signal) => evaluate(definition, sampling, signal), {
    refreshMs: 0,
    keep: true,
    delayMs: TYPING_MS,
  });
  const { trials = [], times, error, mistake } = query.data ?? {};
  const saving = useSaving(definition, draft, saved, showMistake);
  const chosen = Math.min(
    sampling.picked ??
      Math.max(
        0,
        trials.findIndex((trial) => trial.explanation.matched),
      ),
    trials.length - 1,
  );
  const events = trials.map((trial) => trial.event);
  const parts = { draft, trials, chosen, onChoose: sampling.pick, fields: sampleFields(events) };
  const [isScheduled, setScheduled] = useState(draft.root.schedule !== undefined);
  const hasSchedule = isScheduled || draft.root.schedule !== undefined;
  const sample = (
    <>
      <Sample
        events={events}
        chosen={chosen}
        onChoose={sampling.pick}
        isExample={sampling.example !== undefined}
        onExample={sampling.setExample}
        onRefresh={sampling.refresh}
        title={sampling.loaded && t.loadedMatches(events.length)}
        refreshLabel={sampling.loaded && t.useNewest}
        attribute="type"
        none={query.data?.trials ? t.busEmpty : shared.sampleMessages}
      />
      {error ? <Notice tone="warn">{errorText(error)}</Notice> : null}
    </>
  );
  return (
    <EditorPage
      title={saved ? t.editTitle(rule.name) : t.newRule}
      parent={{ label: common.pages.rules, href: href(["rules"]) }}
      note={t.editorNote}
      draft={draft}
      mistake={saving.mistake ?? (query.loading ? unfinished(definition) : mistake)}
      strict={saving.mistake !== undefined}
      warnings={query.data?.warnings}
      isPending={query.loading}
      command={applyCommand("rules", definition)}
      action={saved ? t.saveRule : t.createRule}
      needs={onRule(saved ? "Update" : "Create", rule)}
      busy={saving.busy}
      error={saving.error}
      onSave={saving.save}
      cancelHref={saved ? ruleHref(rule) : href(["rules"])}
    >
      <Stage
        icon={hasSchedule ? CalendarClock : LogIn}
        title={shared.source}
        at={[]}
        owns={places(["bus", "start", ...SCHEDULE_KEYS])}
        result={hasSchedule ? <Times times={times} /> : sample}
      >
        <SourceForm
          isSaved={Boolean(saved)}
          hasSchedule={hasSchedule}
          onSchedule={setScheduled}
          onBusCreated={sampling.refresh}
        />
      </Stage>
      {(!hasSchedule || filterSummary(draft.root) !== "") && (
        <Stage
          icon={FilterIcon}
          title={t.filter}
          note={t.filterNote}
          at={[]}
          owns={places(FILTER_KEYS)}
          fields={parts.fields}
          result={<Matches {...parts} definition={definition} onLoad={sampling.load} />}
        >
          <Filter />
        </Stage>
      )}
      <Targets {...parts} />
      <Card title={t.nameAndLabels} padded>
        <div class="fields">
          <Text name="name" label={t.ruleName} placeholder={rule.name} disabled={Boolean(saved)} />
          <Text name="description" label={shared.description} prose />
        </div>
        <More label={t.labels} names={["labels"]}>
          <Pairs name="labels" label={t.labels} notation={plain} hint={t.labelsHint} />
        </More>
      </Card>
      {saving.dialog}
    </EditorPage>
  );
}

function SourceForm({
  isSaved,
  hasSchedule,
  onSchedule,
  onBusCreated,
}: {
  isSaved: boolean;
  hasSchedule: boolean;
  onSchedule: (on: boolean) => void;
  onBusCreated: () => void;
}) {
  const { value, set } = useValue();
  const choose = (kind: string) => {
    if ((kind === "schedule") === hasSchedule) return;
    const timeZone = Intl.DateTimeFormat().resolvedOptions().timeZone;
    const schedule = hasSchedule
      ? only({}, SCHEDULE_KEYS)
      : { schedule: "cron(0 9 ? * MON-FRI *)", timeZone, start: undefined };
    set({ ...(value as JsonObject), ...schedule });
    onSchedule(!hasSchedule);
  };
  const examples = ["rate(5 minutes)", "rate(1 hour)", "cron(0 9 ? * MON-FRI *)", "cron(0 0 1 * ? *)"];
  return (
    <>
      <Segments
        label={t.trigger}
        value={hasSchedule ? "schedule" : "events"}
        options={Object.entries(t.triggers)}
        onChange={choose}
      />
      <div class="fields">
        {isSaved ? <Text name="bus" label={t.bus} disabled /> : <BusChoice />}
        {!isSaved && !hasSchedule && <Start />}
      </div>
      {!isSaved && <MissingBus bus={textOf(get(value, ["bus"]))} onCreated={onBusCreated} />}
      {hasSchedule && (
        <>
          <Text
            name="schedule"
            label={t.schedule}
            notation={plain}
            empty=""
            suggestions={examples}
            hint={t.scheduleHint}
          />
          <div class="fields">
            <Text name="timeZone" label={shared.timeZone} placeholder="UTC" suggestions={timeZones()} />
            <Choice name="missed" label={t.missed} options={Object.entries(t.missedKinds)} />
          </div>
        </>
      )}
    </>
  );
}

/** Offers the buses, and the topics that could become buses. */
function BusChoice() {
  const buses = useGet("/v1/buses", VISIBLE).data?.buses ?? [];
  const topics = useGet("/v1/topics", { query: { limit: 200 } }, { refreshMs: 0 }).data?.items ?? [];
  const taken = new Set(buses.flatMap(({ name, topic }) => [name, topic]));
  const others = topics.filter(({ name }) => !taken.has(name) && /^[\w-]{1,64}$/.test(name));
  const options = [
    ...literally(...buses.map(({ name }) => name)),
    ...others.map(({ name }) => [name, t.topicAsBus(name)] as const),
  ];
  return <Choice name="bus" label={t.bus} options={options} always />;
}

/** Offers to create the bus if the user has chosen a topic. */
function MissingBus({ bus, onCreated }: { bus: string; onCreated: () => void }) {
  const buses = useGet("/v1/buses", VISIBLE).data?.buses;
  const create = useAction(() => put("/v1/buses/{bus}", { path: { bus }, body: {} }).then(onCreated));
  if (!buses || buses.some(({ name }) => name === bus)) return null;
  const button = (
    <Button compact needs={["Create", `Bus:${bus}`]} busy={create.busy} onClick={create.run}>
      {t.createBus}
    </Button>
  );
  return (
    <>
      <Notice action={button}>{t.notABus(bus)}</Notice>
      <Command text={ferromq("event bus create", [bus])} />
      <ErrorNote error={create.error} />
    </>
  );
}

export function Times({ times }: { times: readonly string[] | undefined }) {
  if (!times?.length) return <Hint>{times ? t.neverFires : shared.resultWaits}</Hint>;
  return (
    <>
      <ResultHead title={t.nextTimes} />
      <ol>
        {times.map((time) => (
          <li key={time} class="row">
            <span class="mono grow">{time.replace("T", " ")}</span>
            <span class="muted">{format.relative(Date.parse(time))}</span>
          </li>
        ))}
      </ol>
    </>
  );
}

type Counting = { definition: JsonObject; onLoad: (events: JsonObject[]) => void };

function Matches({ trials, chosen, onChoose, definition, onLoad }: Parts & Counting) {
  const trial = trials[chosen];
  if (!trial) return <Hint>{shared.noSample}</Hint>;
  const fates = trials.map(({ explanation }): Fate => (explanation.matched ? "passed" : "dropped"));
  return (
    <>
      <ResultHead title={t.matches(fates.filter((fate) => fate === "passed").length, trials.length)}>
        <Strip fates={fates} chosen={chosen} onChoose={onChoose} />
      </ResultHead>
      <p>{(trial.explanation.matched ? t.eventMatches : t.eventDoesNotMatch)(chosen + 1)}</p>
      {filterSummary(definition) !== "" && <Explained {...trial} />}
      <DayCount key={stringify(only(definition, ["bus", ...FILTER_KEYS]))} definition={definition} onLoad={onLoad} />
    </>
  );
}

/** Counting reads a day of events, so it runs only on request. */
function DayCount({ definition, onLoad }: Counting) {
  const [counted, setCounted] = useState<Exact<Schema<"RuleDryRun">>>();
  const options = {
    path: { bus: textOf(definition.bus) },
    query: { limit: SAMPLE_SIZE },
    json: only(definition, FILTER_KEYS),
  };
  const count = useAction(async () =>
    setCounted(await exact("POST", "/v1/buses/{bus}/dry-run", { ...options, signal: AbortSignal.timeout(60_000) })),
  );
  return (
    <div class="result-foot" role="status">
      {counted ? (
        (counted.complete ? t.dayCount : t.partialDayCount)(format.count(counted.matched), format.count(counted.events))
      ) : (
        <Button compact busy={count.busy} onClick={count.run}>
          {t.countDay}
        </Button>
      )}
      {counted && counted.samples.length > 0 && (
        <Button compact onClick={() => onLoad(counted.samples.map(({ event }) => event))}>
          {t.useMatches}
        </Button>
      )}
      <ErrorNote error={count.error} />
    </div>
  );
}

function Targets({ draft, fields, ...result }: Parts) {
  const targets = items(draft.root.targets);
  const keys = useKeys(targets.length);
  const remove = (at: number) => {
    keys.splice(at, 1);
    draft.set(["targets", at], undefined);
    focusStage(-1);
  };
  const add = () => {
    draft.set(["targets", targets.length], newTarget(targets, "http"));
    focusStage(-1);
  };
  return (
    <>
      {targets.map((target, at) => (
        <Stage
          key={keys[at]}
          icon={targetIcon(target)}
          title={targets.length > 1 ? shared.targetTitle(at + 1) : shared.target}
          note={targets.length > 1 ? textOf(get(target, ["name"])) : undefined}
          at={["targets", at]}
          fields={fields}
          onRemove={targets.length > 1 ? () => remove(at) : undefined}
          result={<Requests {...result} target={textOf(get(target, ["name"]))} />}
        >
          <Target owner="rule" />
          <Rounding target={target} />
        </Stage>
      ))}
      <div>
        <Button compact icon={Plus} onClick={add}>
          {shared.addTarget}
        </Button>
      </div>
    </>
  );
}

function Rounding({ target }: { target: Json }) {
  const rounded = roundedInRule(target);
  return rounded ? <Notice tone="warn">{t.rounds(...rounded)}</Notice> : null;
}

function Requests({ trials, target, chosen, onChoose }: Omit<Parts, "draft" | "fields"> & { target: string }) {
  if (trials.length === 0) return <Hint>{shared.noSample}</Hint>;
  const requests = trials.map((trial) =>
    trial.explanation.matched ? trial.requests.find((request) => request.target === target) : undefined,
  );
  if (trials.some((trial, at) => trial.explanation.matched && !requests[at])) return <Hint>{shared.resultWaits}</Hint>;
  const fates = requests.map((request): Fate => (request ? (request.error ? "failed" : "passed") : "absent"));
  const count = (wanted: Fate) => fates.filter((fate) => fate === wanted).length;
  const request = requests[chosen];
  const title = (
    <>
      {shared.gets(count("passed"), trials.length)}{" "}
      {count("failed") > 0 && <Badge tone="bad">{shared.failures(count("failed"))}</Badge>}
    </>
  );
  return (
    <>
      <ResultHead title={title}>
        <Strip fates={fates} chosen={chosen} onChoose={onChoose} />
      </ResultHead>
      {request ? <RequestView request={request} /> : <Hint>{shared.notForTarget(chosen + 1)}</Hint>}
    </>
  );
}
