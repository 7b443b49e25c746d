// Draining a broker group, and electing its master.
import { useState } from "preact/hooks";
import { ActionDialog, Field, ferromq, format, Notice, type Permission, post, Select, toast } from "../kit";
import type { Group } from "./parts";
import { t } from "./texts";

export const UPDATE: Permission = ["Update", "Cluster"];

export function DrainDialog({ name, drain, onClose }: { name: string; drain: boolean; onClose: () => void }) {
  const route = drain ? "/v1/brokers/{broker}/drain" : "/v1/brokers/{broker}/resume";
  const call = (dryRun: boolean, signal?: AbortSignal) =>
    post(route, { path: { broker: name }, query: { dryRun }, signal });
  const effect = ({ otherWritableBrokers: others }: { otherWritableBrokers: string[] }) =>
    others.length ? t.othersTakeOver(format.list(others)) : <Notice tone="warn">{t.lastWritable}</Notice>;
  return (
    <ActionDialog
      title={drain ? t.drainTitle(name) : t.resumeTitle(name)}
      action={drain ? t.drain : t.resume}
      danger={drain}
      command={ferromq(drain ? "cluster broker drain" : "cluster broker resume", [name])}
      dryRun={drain ? { key: name, load: (signal) => call(true, signal), show: effect } : undefined}
      run={() => call(false)}
      onDone={() => toast(drain ? t.drained(name) : t.resumed(name))}
      onClose={onClose}
    >
      <p>{drain ? t.drainText : t.resumeText}</p>
    </ActionDialog>
  );
}

export function ElectDialog({ group, onClose }: { group: Group; onClose: () => void }) {
  const candidates = group.replicas.filter((replica) => replica.electable).map(({ address }) => address);
  const [address, setAddress] = useState(candidates[0] ?? "");
  const [route, options] = ["/v1/brokers/{broker}/elect", { path: { broker: group.name }, body: { address } }] as const;
  return (
    <ActionDialog
      title={t.electTitle(group.name)}
      action={t.electAction}
      danger
      command={ferromq("cluster broker elect", [group.name, address])}
      dryRun={{
        key: address,
        load: (signal) => post(route, { ...options, query: { dryRun: true }, signal }),
        show: ({ master, previousMaster }) => (previousMaster ? t.replaces(master, previousMaster) : t.becomes(master)),
      }}
      run={() => post(route, options)}
      onDone={({ master }) => toast(t.elected(master))}
      onClose={onClose}
    >
      <Field label={t.newMaster} hint={t.electHint}>
        <Select mono value={address} onChange={setAddress} options={candidates.map((one) => [one, one] as const)} />
      </Field>
    </ActionDialog>
  );
}
