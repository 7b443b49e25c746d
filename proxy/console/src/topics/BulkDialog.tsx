// Deletes or purges several topics, or changes their access, after a dry run for each.
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { Name } from "../groups/cells";
import {
  ActionDialog,
  ApiError,
  Badge,
  Button,
  del,
  errorText,
  Field,
  ferromq,
  Notice,
  post,
  put,
  type Schema,
  Select,
  shownName,
  toast,
} from "../kit";
import { reportText } from "../texts/reports";
import { isReceiving, planDeletion, planPurge } from "./deletion";
import { unreadText } from "./PurgeTopic";
import { t } from "./texts";

/** Each topic needs its own dry run, and all must end within the time limit of a query. */
export const SELECTED_MAX = 100;
const REQUESTS_MAX = 4;

interface Plan {
  name: string;
  /** The reason why this topic cannot be changed together with others. */
  obstacle?: string;
  warnings?: string[];
  messages?: number;
  groups?: number;
  receives?: boolean;
}

interface Props {
  names: string[];
  /** Removes topics from the selection. */
  onDeselect: (names: string[]) => void;
  onClose: () => void;
}

async function forEach<T>(names: string[], call: (name: string) => Promise<T>): Promise<T[]> {
  const results: T[] = [];
  for (let at = 0; at < names.length; at += REQUESTS_MAX)
    results.push(...(await Promise.all(names.slice(at, at + REQUESTS_MAX).map(call))));
  return results;
}

/** A change of several topics is never forced, so any hazard but a warning is an obstacle. */
function judged(hazards: Schema<"Hazard">[] = []): Pick<Plan, "obstacle" | "warnings"> {
  const effects = (isWarning: boolean) =>
    hazards
      .filter(({ severity }) => (severity === "warning") === isWarning)
      .map(({ effect }) => t.would(reportText(effect)));
  return { obstacle: effects(false).join(" ") || undefined, warnings: effects(true) };
}

export function BulkDelete(props: Props) {
  const plan = async (name: string, signal: AbortSignal) => {
    const { plan, topic } = await planDeletion(name, signal);
    return { ...judged(plan.hazards), messages: plan.messages, groups: plan.groupCount, receives: isReceiving(topic) };
  };
  const summary = (plans: Plan[]) => {
    const messages = plans.reduce((sum, { messages = 0 }) => sum + messages, 0);
    const receiving = plans.filter(({ receives }) => receives).length;
    return (
      <>
        <b>{t.deletesSeveral(messages, plans.length)}</b>
        {receiving > 0 && <Notice tone="warn">{t.severalReceive(receiving)}</Notice>}
      </>
    );
  };
  return (
    <BulkDialog
      {...props}
      title={t.deleteSeveral(props.names.length)}
      action={t.deleteAction}
      confirmName={String(props.names.length)}
      command={(name) => ferromq("topic delete", [name])}
      plan={plan}
      summary={summary}
      change={(topic) => del("/v1/topics/{topic}", { path: { topic } })}
      done={t.deletedSeveral}
    />
  );
}

export function BulkPurge(props: Props) {
  const plan = async (name: string, signal: AbortSignal) => {
    const { plan, topic } = await planPurge(name, signal);
    const { obstacle, warnings = [] } = judged(plan.hazards);
    return {
      obstacle,
      warnings: [unreadText(plan), ...warnings],
      messages: plan.messages,
      receives: isReceiving(topic),
    };
  };
  const summary = (plans: Plan[]) => (
    <>
      <b>{t.purges(plans.reduce((sum, { messages = 0 }) => sum + messages, 0))}</b>
      {plans.some(({ receives }) => receives) && <Notice tone="warn">{t.purgesLater}</Notice>}
    </>
  );
  return (
    <BulkDialog
      {...props}
      title={t.purgeSeveral(props.names.length)}
      action={t.purgeAction}
      confirmName={String(props.names.length)}
      command={(name) => ferromq("topic purge", [name])}
      plan={plan}
      summary={summary}
      change={(topic) => post("/v1/topics/{topic}/purge", { path: { topic } })}
      done={t.purgedSeveral}
    >
      <p>{t.purgeNote}</p>
    </BulkDialog>
  );
}

export function BulkAccess(props: Props) {
  const [access, setAccess] = useState<Schema<"Access">>("read");
  const save = (topic: string, dryRun?: boolean, signal?: AbortSignal) =>
    put("/v1/topics/{topic}", { path: { topic }, query: { dryRun }, body: { access }, signal });
  const plan = async (name: string, signal: AbortSignal) => {
    const { created, hazards } = await save(name, true, signal);
    return created ? { obstacle: t.noSuchTopic(name) } : judged(hazards);
  };
  return (
    <BulkDialog
      {...props}
      title={t.accessOfSeveral(props.names.length)}
      action={t.save}
      input={access}
      command={(name) => ferromq("topic update", [name], { access })}
      plan={plan}
      summary={(plans) => <b>{t.accessEffects[access](plans.length)}</b>}
      change={(name) => save(name)}
      done={t.savedSeveral}
    >
      <Field label={t.access}>
        <Select value={access} options={Object.entries(t.accesses) as [typeof access, string][]} onChange={setAccess} />
      </Field>
    </BulkDialog>
  );
}

function BulkDialog(
  props: Props & {
    title: string;
    action: string;
    confirmName?: string;
    /** The values of the form. */
    input?: unknown;
    command: (name: string) => string;
    plan: (name: string, signal: AbortSignal) => Promise<Omit<Plan, "name">>;
    summary: (plans: Plan[]) => ComponentChildren;
    change: (name: string) => Promise<unknown>;
    done: (count: number) => string;
    children?: ComponentChildren;
  },
) {
  const { names, onDeselect } = props;
  const load = (signal: AbortSignal) =>
    forEach(names, async (name): Promise<Plan> => {
      try {
        return { name, ...(await props.plan(name, signal)) };
      } catch (error) {
        if (!(error instanceof ApiError) || error.status === 0) throw error;
        return { name, obstacle: errorText(error) };
      }
    });
  // After a failure, only the topics that failed stay selected, so the user can try them again.
  const run = async () => {
    const failures = new Map<string, unknown>();
    await forEach(names, (name) => props.change(name).catch((error) => failures.set(name, error)));
    onDeselect(names.filter((name) => !failures.has(name)));
    const [first] = failures;
    if (first) throw new Error(t.someFailed(failures.size, names.length, shownName(first[0]), errorText(first[1])));
    toast(props.done(names.length));
  };
  const show = (plans: Plan[]) => {
    const [blocked, possible] = [plans.filter((it) => it.obstacle), plans.filter((it) => !it.obstacle)];
    const leaveOut = (
      <Button compact onClick={() => onDeselect(blocked.map(({ name }) => name))}>
        {t.leaveOut}
      </Button>
    );
    return (
      <div class="stack">
        {possible.length > 0 && props.summary(possible)}
        {blocked.length > 0 && (
          <Notice tone="warn" action={leaveOut}>
            {t.blocked(blocked.length)}
          </Notice>
        )}
        <ul class="bulk-plans" tabIndex={0} aria-label={t.selectedTopics}>
          {[...blocked, ...possible.toSorted((a, b) => Number(b.receives) - Number(a.receives))].map((plan) => (
            <PlanLine key={plan.name} {...plan} />
          ))}
        </ul>
      </div>
    );
  };
  return (
    <ActionDialog
      title={props.title}
      action={props.action}
      confirmName={props.confirmName}
      command={names.map(props.command).join("\n")}
      dryRun={{ key: [names, props.input], load, show, refuses: (plans) => plans.some((it) => it.obstacle) }}
      run={run}
      onClose={props.onClose}
    >
      {props.children}
    </ActionDialog>
  );
}

function PlanLine({ name, obstacle, warnings = [], messages, groups, receives }: Plan) {
  return (
    <li>
      <div class="row wrap">
        <Name>{shownName(name)}</Name>
        {receives && <Badge tone="warn">{t.receiving}</Badge>}
        {messages !== undefined && (
          <span class="muted end">{groups === undefined ? t.stores(messages) : t.contents(messages, groups)}</span>
        )}
      </div>
      {[obstacle, ...warnings].filter(Boolean).map((text) => (
        <p key={text} class="small warn" translate={false}>
          {text}
        </p>
      ))}
    </li>
  );
}
