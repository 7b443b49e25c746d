// Creates a consumer group, or changes its settings.
import { useState } from "preact/hooks";
import {
  ActionDialog,
  Checkbox,
  Field,
  ferromq,
  go,
  href,
  NumberInput,
  put,
  type Schema,
  TextInput,
  toast,
  versionOf,
} from "../kit";
import { type Pair, PairList, repeatedName } from "../messages/PairList";
import { attributeFlags, changedAttributes, nameProblem } from "./settings";
import { t } from "./texts";

const NAME_BYTES_MAX = 120;
const ATTRIBUTES = ["priority.factor", "lite.bind.topic", "lite.sub.model", "lite.sub.client.quota"];

export function GroupDialog(props: { name: string; group?: Schema<"GroupDetail">; onClose: () => void }) {
  const editing = props.group !== undefined;
  const [before] = useState(props.group?.settings ?? { retries: 16, ordered: false, attributes: {} });
  const [typed, setTyped] = useState(props.name);
  const [retries, setRetries] = useState<number | undefined>(before.retries);
  const [ordered, setOrdered] = useState(before.ordered);
  const [pairs, setPairs] = useState<Pair[]>(Object.entries(before.attributes));
  const name = typed.trim();
  const problem = !editing && nameProblem(name, NAME_BYTES_MAX);
  const body = {
    retries: retries === before.retries ? undefined : retries,
    ordered: ordered === before.ordered ? undefined : ordered,
    attributes: changedAttributes(Object.entries(before.attributes), pairs),
    createOnly: !editing,
  };
  const flags = { retries: body.retries, ordered: body.ordered, attribute: attributeFlags(body.attributes) };
  const unchanged = editing && flags.retries === undefined && flags.ordered === undefined && !flags.attribute.length;
  return (
    <ActionDialog
      title={editing ? t.editTitle(name) : t.create}
      action={editing ? t.save : t.createAction}
      command={unchanged ? undefined : ferromq(editing ? "group update" : "group create", [name || "NAME"], flags)}
      disabled={problem || repeatedName(pairs) || unchanged}
      basis={versionOf(props.group)}
      run={() => put("/v1/groups/{group}", { path: { group: name }, body })}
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
