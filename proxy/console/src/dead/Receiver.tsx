// Chooses the target that gets redriven events.

import { Field, Select, useGet } from "../kit";
import type { Consumer } from "./consumer";
import { t } from "./texts";

/** The query of a redrive. Without its fields, each event goes to the target that failed. */
export type Redirection = { toRule?: string; toTarget?: string };

interface Props {
  consumer: Consumer;
  value: Redirection;
  onChange: (value: Redirection) => void;
}

const label = ({ toRule, toTarget }: Redirection) => [toRule, toTarget].filter(Boolean).join(" / ");

export function Receiver({ consumer: { kind, name, bus }, value, onChange }: Props) {
  const rules = useGet("/v1/buses/{bus}/rules", bus ? { path: { bus }, query: {} } : null).data?.rules ?? [];
  const flow = useGet("/v1/flows/{flow}", kind === "flow" ? { path: { flow: name } } : null).data;
  const choices: Redirection[] = [
    // Naming a rule needs the permission to change it, so the own rule stays unnamed.
    ...rules.flatMap((rule) =>
      (rule.targets ?? []).map((target) => ({
        toRule: rule.name === name ? undefined : rule.name,
        toTarget: target.name,
      })),
    ),
    ...(flow?.definition.targets ?? []).map((target) => ({ toTarget: String(target.name) })),
  ];
  if (choices.length === 0) return null;
  return (
    <Field label={t.deliverTo}>
      <Select
        options={[["", t.failedTarget], ...choices.map((it) => [label(it), label(it)] as const)]}
        value={label(value)}
        onChange={(chosen) => onChange(choices.find((it) => label(it) === chosen) ?? {})}
      />
    </Field>
  );
}
