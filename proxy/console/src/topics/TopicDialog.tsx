// Creates a topic, or changes its settings after a dry run.
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { attributeFlags, changedAttributes, nameProblem } from "../groups/settings";
import {
  ActionDialog,
  Checkbox,
  Field,
  ferromq,
  format,
  go,
  href,
  Notice,
  NumberInput,
  put,
  type Schema,
  Select,
  TextInput,
  toast,
  versionOf,
} from "../kit";
import { type Pair, PairList, repeatedName } from "../messages/PairList";
import { reportText } from "../texts/reports";
import { DELIVERY_ATTRIBUTES, DeliveryFields, deliveryChange, deliveryOf } from "./delivery";
import { useHazards } from "./hazards";
import { changeOf, limitsOf, RETENTION_ATTRIBUTES, RetentionFields } from "./retention";
import { t } from "./texts";

export const KINDS = ["normal", "fifo", "delay", "transaction", "priority", "lite", "mixed"] as const;
const ACCESSES = ["read-write", "read", "write", "none"] as const;
/** The attributes that have a field of their own, or that identify the topic. */
const OWN_FIELDS = ["message.type", "cleanup.policy", "kafka.id", "kafka.name", ...DELIVERY_ATTRIBUTES];
const NAME_BYTES_MAX = 127;

/** Compacted topics, topics of the type LITE and those on RocketMQ's brokers have only attributes for their retention. */
const canHaveLimits = (topic: Schema<"TopicDetail"> | undefined) =>
  !topic || (topic.retention != null && topic.kind !== "lite");

/** The hazards that take messages, their order or queues from clients, and that the user must accept explicitly. */
const LOSSES = [
  "shortensRetention",
  "hidesMessages",
  "hidesArchivedEvents",
  "losesUncopiedMessages",
  "movesOrderKeys",
  "confinesTopic",
];

const losesMessages = ({ hazards = [] }: Schema<"Saved">) => hazards.some(({ kind }) => LOSSES.includes(kind));

function valuesOf(topic: Schema<"TopicDetail"> | undefined) {
  const { writeQueues = 8, attributes = {} } = topic?.brokers[0] ?? {};
  const same = topic?.brokers.every((it) => it.writeQueues === writeQueues && it.readQueues === writeQueues) ?? true;
  const own = canHaveLimits(topic) ? [...OWN_FIELDS, ...RETENTION_ATTRIBUTES] : OWN_FIELDS;
  return {
    kind: topic?.kind ?? "normal",
    queues: same ? writeQueues : undefined,
    access: topic?.access ?? "read-write",
    compacted: topic?.compacted ?? false,
    limits: limitsOf(topic?.retention),
    delivery: deliveryOf(attributes),
    pairs: Object.entries(attributes).filter(([name]) => !own.includes(name)) as Pair[],
  };
}

export function TopicDialog(props: { name: string; topic?: Schema<"TopicDetail">; onClose: () => void }) {
  const editing = props.topic !== undefined;
  const [before] = useState(() => valuesOf(props.topic));
  const [form, setForm] = useState({ ...before, name: props.name });
  const bind = <Name extends keyof typeof form>(name: Name) => ({
    value: form[name],
    onChange: (value: (typeof form)[Name]) => setForm((old) => ({ ...old, [name]: value })),
  });
  // Only changed values are sent, so that the form does not undo a change that was made elsewhere meanwhile.
  const changed = <Name extends keyof typeof before>(name: Name) =>
    form[name] === before[name] ? undefined : form[name];
  const attributes = changedAttributes(before.pairs, form.pairs);
  const hasLimits = editing ? canHaveLimits(props.topic) : !form.compacted && form.kind !== "lite";
  const limits = changeOf(before.limits, hasLimits ? form.limits : before.limits);
  const delivery = deliveryChange(before.delivery, form.compacted ? { ...form.delivery, window: "" } : form.delivery);
  const change = {
    ...limits.body,
    ...delivery.body,
    kind: changed("kind"),
    queues: changed("queues"),
    access: changed("access"),
    compacted: changed("compacted"),
  };
  const body = { ...change, attributes, createOnly: !editing };
  const name = form.name.trim();
  const problem = !editing && nameProblem(name, NAME_BYTES_MAX);
  const unchanged = Object.values(change).every((it) => it === undefined) && Object.keys(attributes).length === 0;
  const [warned, setWarned] = useState(false);
  const hazards = useHazards(body);
  const path = { topic: name };
  const preview = async (signal: AbortSignal) => {
    const plan = await put("/v1/topics/{topic}", { path, query: { dryRun: true }, body, signal });
    if (!signal.aborted) setWarned(plan.warnings.length > 0);
    return plan;
  };
  const command = ferromq(editing ? "topic update" : "topic create", [name || "NAME"], {
    kind: change.kind,
    queues: change.queues,
    access: change.access,
    ...limits.flags,
    ...delivery.flags,
    attribute: attributeFlags({
      ...attributes,
      ...delivery.attributes,
      ...(change.compacted && { "cleanup.policy": "COMPACTION" }),
    }),
  });
  const dryRun = {
    key: unchanged || limits.problem || delivery.problem ? null : body,
    load: preview,
    show: (plan: Schema<"Saved">) => <Plan plan={plan}>{losesMessages(plan) && hazards.consent}</Plan>,
    refuses: (plan: Schema<"Saved">) => losesMessages(plan) && !hazards.force,
  };
  const kinds = [...new Set([...KINDS, before.kind])];
  return (
    <ActionDialog
      title={editing ? t.editTitle(name) : t.create}
      action={editing ? t.save : t.createAction}
      command={editing && unchanged ? undefined : command}
      danger={warned && !unchanged}
      disabled={problem || limits.problem || delivery.problem || repeatedName(form.pairs)}
      basis={versionOf(props.topic)}
      dryRun={editing ? dryRun : undefined}
      run={() => put("/v1/topics/{topic}", { path, body: { ...body, force: warned || hazards.force === true } })}
      onDone={() => {
        toast(editing ? t.saved(name) : t.created(name));
        if (!editing) go(href(["topics", name]));
      }}
      onClose={props.onClose}
    >
      {!editing && (
        <Field label={t.name} error={problem}>
          <TextInput mono required placeholder="orders" {...bind("name")} />
        </Field>
      )}
      <Field label={t.kind} hint={t.kindHints[form.kind]}>
        <Select options={kinds.map((it) => [it, t.kinds[it]])} {...bind("kind")} />
      </Field>
      <Field label={t.queuesPerBroker} hint={editing && form.kind === "fifo" ? t.fifoQueuesHint : t.queuesHint}>
        <NumberInput min={1} max={16_384} {...bind("queues")} />
      </Field>
      {editing ? (
        <Field label={t.access}>
          <Select options={ACCESSES.map((it) => [it, t.accesses[it]])} {...bind("access")} />
        </Field>
      ) : (
        <Checkbox label={t.compactedChoice} {...bind("compacted")} />
      )}
      {hasLimits && <RetentionFields before={before.limits} {...bind("limits")} />}
      <DeliveryFields compacted={form.compacted} {...bind("delivery")} />
      <PairList
        label={t.attributes}
        add={t.addAttribute}
        names={["lite.topic.expiration", "queue.type"]}
        pairs={form.pairs}
        onChange={bind("pairs").onChange}
      />
    </ActionDialog>
  );
}

function Plan({ plan: { brokers, warnings }, children }: { plan: Schema<"Saved">; children: ComponentChildren }) {
  return (
    <div class="field">
      <p>{t.changesOn(format.list(brokers))}</p>
      {warnings.length > 0 && (
        <Notice tone="warn">
          <b>{t.affectsClients}</b>
          <ul translate={false}>
            {warnings.map((warning) => (
              <li key={warning}>{format.sentence(reportText(warning))}</li>
            ))}
          </ul>
        </Notice>
      )}
      {children}
    </div>
  );
}
