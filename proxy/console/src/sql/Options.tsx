// The settings of a query. They are not in the address, so that a link cannot leave out a broker unnoticed.
import { useState } from "preact/hooks";
import { Checkbox, Field, ferromq, format, Select, TextInput } from "../kit";
import type { SqlRequest } from "./run";
import { t } from "./texts";

export type Settings = Pick<SqlRequest, "timeoutMs" | "withoutBrokers" | "pushdown">;

const TIMEOUTS_MS = [60_000, 600_000, 3_600_000];

export function Options({ settings, onChange }: { settings: Settings; onChange: (settings: Settings) => void }) {
  const [brokers, setBrokers] = useState(settings.withoutBrokers?.join(", ") ?? "");
  const changeBrokers = (text: string) => {
    setBrokers(text);
    onChange({ ...settings, withoutBrokers: text.split(/[\s,，]+/).filter(Boolean) });
  };
  return (
    <>
      <div class="fields">
        <Field label={t.timeLimit}>
          <Select
            value={String(settings.timeoutMs ?? TIMEOUTS_MS[0])}
            options={TIMEOUTS_MS.map((ms) => [String(ms), format.duration(ms)])}
            onChange={(ms) => onChange({ ...settings, timeoutMs: Number(ms) })}
          />
        </Field>
        <Field label={t.withoutBrokers} hint={t.withoutBrokersHint}>
          <TextInput mono value={brokers} onChange={changeBrokers} />
        </Field>
      </div>
      <Checkbox
        label={t.noPushdown}
        value={settings.pushdown === false}
        onChange={(on) => onChange({ ...settings, pushdown: !on })}
      />
    </>
  );
}

/** The command that writes the whole result to a file. */
export function exportCommand({ sql, withoutBrokers, pushdown }: SqlRequest): string {
  const command = ferromq("sql", [sql], { out: "result.csv", "without-broker": withoutBrokers });
  return pushdown === false ? command.replace("ferromq sql", "$& --no-pushdown") : command;
}
