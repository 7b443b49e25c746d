// Creates a consumer group, or changes its settings.
import { useState } from "preact/hooks";
import {
  ActionDialog,
  Checkbox,
  Field,
  ferromq,
  format,
  go,
  href,
  NumberInput,
  put,
  type Schema,
  Select,
  TextInput,
  toast,
  versionOf,
} from "../kit";
import { type Pair, PairList, repeatedName } from "../messages/PairList";
import { useHazards } from "../topics/hazards";
import { attributeFlags, changedAttributes, durationProblem, nameProblem } from "./settings";
import { t } from "./texts";

const NAME_BYTES_MAX = 120;
const ATTRIBUTES = ["priority.factor", "lite.bind.topic", "lite.sub.model", "lite.sub.client.quota"];
const MODELS = ["clustering", "broadcasting"] as const;
const DEFAULTS = { retries: 16, ordered: false, model: MODELS[0], instanceExpiry: "10m", attributes: {} };

export function GroupDialog(props: { name: string; group?: Schema<"GroupDetail">; onClose: () => void }) {
  const editing = props.group !== undefined;
  const [before] = useState(props.group?.settings ?? DEFAULTS);
  const [typed, setTyped] = useState(props.name);
  const [retries, setRetries] = useState<number | undefined>(before.retries);
  const [ordered, setOrdered] = useState(before.ordered);
  const [model, setModel] = useState(before.model);
  const [expiry, setExpiry] = useState(before.instanceExpiry);
  const [pairs, setPairs] = useState<Pair[]>(Object.entries(before.attributes));
  const name = typed.trim();
  const problem = !editing && nameProblem(name, NAME_BYTES_MAX);
  const instanceExpiry = model === "broadcasting" ? expiry.trim() || DEFAULTS.instanceExpiry : before.instanceExpiry;
  const expiryProblem = durationProblem(instanceExpiry);
  const body = {
    retries: retries === before.retries ? undefined : retries,
    ordered: ordered === before.ordered ? undefined : ordered,
    model: model === before.model ? undefined : model,
    instanceExpiry: instanceExpiry === before.instanceExpiry ? undefined : instanceExpiry,
    attributes: changedAttributes(Object.entries(before.attributes), pairs),
    createOnly: !editing,
  };
  const flags = {
    retries: body.retries,
    ordered: body.ordered,
    model: body.model,
    "instance-expiry": body.instanceExpiry,
    attribute: attributeFlags(body.attributes),
  };
  const unchanged =
    editing &&
    Object.values(flags)
      .flat()
      .every((value) => value === undefined);
  const path = { group: name };
  const hazards = useHazards(body.model);
  const dryRun = {
    key: expiryProblem ? null : body,
    load: async (signal: AbortSignal) => ({
      plan: await put("/v1/groups/{group}", { path, query: { dryRun: true }, body, signal }),
    }),
    show: (preview: { plan: Schema<"Saved"> }) => (
      <div class="field">
        <p>{t.changesOn(format.list(preview.plan.brokers))}</p>
        {hazards.show(preview)}
      </div>
    ),
    refuses: hazards.refuses,
  };
  return (
    <ActionDialog
      title={editing ? t.editTitle(name) : t.create}
      action={editing ? t.save : t.createAction}
      command={unchanged ? undefined : ferromq(editing ? "group update" : "group create", [name || "NAME"], flags)}
      danger={hazards.force}
      disabled={problem || expiryProblem || repeatedName(pairs) || unchanged}
      basis={versionOf(props.group)}
      dryRun={editing && body.model ? dryRun : undefined}
      run={() => put("/v1/groups/{group}", { path, query: { force: hazards.force }, body })}
      onDone={() => {
        toast(editing ? t.saved(name) : t.created(name));
        if (!editing) go(href(["groups", name]));
      }}
      onClose={props.onClose}
    >
      {!editing && (
        <Field label={t.name} error={problem}>
          <TextInput mono required placeholder="billing" value={typed} onChange={setTyped} />
        </Field>
      )}
      <Field label={t.model} hint={t.modelHints[model]}>
        <Select options={MODELS.map((id) => [id, t.models[id]])} value={model} onChange={setModel} />
      </Field>
      {model === "broadcasting" && (
        <Field label={t.instanceExpiry} hint={t.instanceExpiryHint} error={expiryProblem}>
          <TextInput mono placeholder={DEFAULTS.instanceExpiry} value={expiry} onChange={setExpiry} />
        </Field>
      )}
      <Field label={t.retries} hint={t.retriesHint}>
        <NumberInput min={0} required value={retries} onChange={setRetries} />
      </Field>
      <div class="field">
        <Checkbox label={t.orderedChoice} value={ordered} onChange={setOrdered} />
        <p class="muted small">{t.orderedHint}</p>
      </div>
      <PairList label={t.attributes} add={t.addAttribute} names={ATTRIBUTES} pairs={pairs} onChange={setPairs} />
    </ActionDialog>
  );
}
