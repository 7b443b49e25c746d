// The editor of a user's policy entries.
import { Plus, X } from "lucide-preact";
import { type Answer, Button, Checkbox, Field, Select, session, TextInput } from "../kit";
import { t } from "./texts";

export type Entry = Answer<"/v1/users/{user}">["policies"][number];

export const ACTIONS = ["Pub", "Sub", "Get", "List", "View", "Create", "Update", "Delete"];
const KINDS = ["Topic", "Group", "Bus", "Rule", "Flow", "Mirror", "Function", "Connection", "Destination"];

export function allowing(resource: string, actions: string[]): Entry {
  return { resource, actions, allow: true, default: false, sourceIps: [] };
}

export function entryText({ allow, actions, resource, sourceIps }: Entry): string {
  return [allow ? "Allow" : "Deny", actions.join(","), resource, ...sourceIps].join(" ");
}

/** Removes the spaces and empty addresses that typing leaves. */
export function cleaned(entries: Entry[]): Entry[] {
  return entries.map((entry) => ({
    ...entry,
    resource: entry.resource.trim(),
    sourceIps: entry.sourceIps.map((address) => address.trim()).filter(Boolean),
  }));
}

/** Applies the edit from `old` to `edited` to the `current` entries, so that it undoes no change made meanwhile. */
export function rebased(old: Entry[], edited: Entry[], current: Entry[]): Entry[] {
  const has = (entries: Entry[], entry: Entry) =>
    entries.some((other) => entryText(other) === entryText(entry) && !other.default === !entry.default);
  return [
    ...edited.filter((entry) => has(current, entry) || !has(old, entry)),
    ...current.filter((entry) => !has(old, entry) && !has(edited, entry)),
  ];
}

export const incomplete = (entries: Entry[]) =>
  entries.some(({ resource, actions }) => !resource.trim() || !actions.length);

export function Entries({ entries, onChange }: { entries: Entry[]; onChange: (entries: Entry[]) => void }) {
  const suggestions = ["*", ...KINDS.map((kind) => `${kind}:*`), `Cluster:${session.value?.cluster}`];
  return (
    <>
      {entries.map((entry, index) => {
        const change = (part: Partial<Entry>) => onChange(entries.with(index, { ...entry, ...part }));
        const toggle = (name: string, on: boolean) =>
          change({ actions: on ? [...entry.actions, name] : entry.actions.filter((other) => other !== name) });
        return (
          <fieldset key={index} class="policy-entry" aria-label={t.entry(index + 1)}>
            <div class="fields">
              <Field label={t.resource}>
                <TextInput
                  mono
                  required
                  placeholder="Topic:orders*"
                  value={entry.resource}
                  onChange={(resource) => change({ resource })}
                  suggestions={suggestions}
                />
              </Field>
              <Field label={t.effect}>
                <Select
                  value={entry.allow ? "allow" : "deny"}
                  onChange={(effect) => change({ allow: effect === "allow" })}
                  options={[
                    ["allow", t.allow],
                    ["deny", t.deny],
                  ]}
                />
              </Field>
              <Field label={t.sources}>
                <TextInput
                  mono
                  placeholder={t.anyAddress}
                  value={entry.sourceIps.join(",")}
                  onChange={(text) => change({ sourceIps: text.split(",") })}
                />
              </Field>
            </div>
            <Button kind="quiet" icon={X} label={t.removeEntry} onClick={() => onChange(entries.toSpliced(index, 1))} />
            <div class="row wrap" translate={false}>
              {[...new Set([...ACTIONS, "All", ...entry.actions])].map((name) => (
                <Checkbox
                  key={name}
                  label={name}
                  value={entry.actions.includes(name)}
                  onChange={(on) => toggle(name, on)}
                />
              ))}
            </div>
          </fieldset>
        );
      })}
      <div class="row wrap">
        <Button compact icon={Plus} onClick={() => onChange([...entries, allowing("", ["Pub", "Sub"])])}>
          {t.addEntry}
        </Button>
        <span class="muted small">{t.resourceHint}</span>
      </div>
    </>
  );
}
