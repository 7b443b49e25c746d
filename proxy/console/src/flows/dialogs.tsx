// The dialogs that check, reset and delete a flow, and that alter its copies.

import { CircleAlert, CircleCheck, TriangleAlert } from "lucide-preact";
import { useState } from "preact/hooks";
import { exact } from "../editor/exact";
import type { JsonObject } from "../editor/json";
import { localTime } from "../editor/Start";
import { t as shared } from "../editor/texts";
import {
  ActionDialog,
  type Answer,
  Button,
  Checkbox,
  Command,
  CopyButton,
  common,
  Dialog,
  del,
  Field,
  ferromq,
  format,
  go,
  href,
  Loaded,
  post,
  type Schema,
  Select,
  TextInput,
  toast,
  useQuery,
} from "../kit";
import { reportText } from "../texts/reports";
import { t } from "./texts";

type Props = { flow: string; onClose: () => void };
type Dropped = Schema<"FlowLosses">;

export function Losses({ losses }: Dropped) {
  if (losses.length === 0) return <p>{t.noLosses}</p>;
  return (
    <div>
      <p>{t.losses}</p>
      <ul class="bullets">
        {losses.map((loss) => (
          <li key={loss}>{reportText(loss)}</li>
        ))}
      </ul>
    </div>
  );
}

/** Tests the source and the targets of a draft, or else of the saved flow. */
export function CheckDialog({ flow, draft, onClose }: Props & { draft?: JsonObject }) {
  const load = (signal: AbortSignal) =>
    exact("POST", "/v1/flows/{flow}/check", { path: { flow }, json: draft, signal });
  const query = useQuery(flow, load, { refreshMs: 0 });
  const footer = (
    <>
      <Button onClick={query.reload}>{t.checkAgain}</Button>
      <Button onClick={onClose}>{common.close}</Button>
    </>
  );
  return (
    <Dialog title={t.check} onClose={onClose} footer={footer}>
      <p class="muted">{t.checkNote}</p>
      <Loaded query={query} rows={3}>
        {({ checks }) => (
          <ul class="checks">
            {checks.map((check, at) => (
              <Check key={at} {...check} />
            ))}
          </ul>
        )}
      </Loaded>
      {!draft && <Command text={ferromq("flow test --connections", [flow])} />}
    </Dialog>
  );
}

type Finding = Answer<"/v1/flows/{flow}/check", "post">["checks"][number];

function Check({ subject, ok, warning, detail, fix }: Finding) {
  const [Icon, tone, label] = !ok
    ? [CircleAlert, "bad", t.failed]
    : warning
      ? [TriangleAlert, "warn", t.warning]
      : [CircleCheck, "good", t.passed];
  return (
    <li>
      <Icon class={`icon ${tone}`} role="img" aria-label={label} />
      <p translate={ok && !warning}>
        <b>{format.sentence(reportText(subject))}</b>: {reportText(detail)}
      </p>
      {fix && (
        <div class="command">
          <div>
            <code tabIndex={fix.length > 200 ? 0 : undefined}>{fix}</code>
            <CopyButton text={fix} label={t.copyFix} />
          </div>
        </div>
      )}
    </li>
  );
}

/** Runs the statements for which tables wait. The proxy refuses them if the flow has others by then. */
export function AlterDialog({ flow, onClose }: Props) {
  const [alterations, setAlterations] = useState<Schema<"FlowAlteration">[]>([]);
  const load = async (signal: AbortSignal) => {
    const planned = await post("/v1/flows/{flow}/alter", { path: { flow }, query: { dryRun: true }, body: {}, signal });
    setAlterations(planned.alterations);
    return planned.alterations;
  };
  const show = (planned: typeof alterations) =>
    planned.map(({ table, target, statements, needsSnapshot }) => (
      <div key={`${target} ${table} ${statements}`}>
        <p>{(needsSnapshot ? t.alterAndRead : t.alterTable)(table, target)}</p>
        <ul class="bullets">
          {statements.map((statement) => (
            <li key={statement}>
              <code>{statement}</code>
            </li>
          ))}
        </ul>
      </div>
    ));
  return (
    <ActionDialog
      title={t.alterTitle(flow)}
      action={t.alter}
      danger
      dryRun={{ key: flow, load, show }}
      run={() => post("/v1/flows/{flow}/alter", { path: { flow }, body: { alterations } })}
      command={ferromq("flow alter", [flow])}
      onDone={({ warnings }) => toast(warnings[0] ? reportText(warnings[0]) : t.altered)}
      onClose={onClose}
    >
      <p>{t.alterNote}</p>
    </ActionDialog>
  );
}

export function ResetDialog({ flow, onClose }: Props) {
  const [kind, setKind] = useState<keyof typeof t.resetKinds>("earliest");
  const [time, setTime] = useState(localTime(Date.now() - 3_600_000));
  const ms = new Date(time).getTime();
  const to = kind === "time" ? ms : kind;
  const reset = (dryRun?: boolean, signal?: AbortSignal) =>
    post("/v1/flows/{flow}/reset", { path: { flow }, query: { to: String(to), dryRun }, signal }) as Promise<Dropped>;
  const show = ({ losses }: Dropped) => (
    <>
      <p>{t.resetEffects[kind]}</p>
      {losses.length > 0 && <Losses losses={losses} />}
    </>
  );
  return (
    <ActionDialog
      title={t.resetTitle(flow)}
      action={t.reset}
      danger
      dryRun={{ key: Number.isNaN(to) ? null : to, load: (signal) => reset(true, signal), show }}
      run={() => reset()}
      command={ferromq("flow reset", [flow], { to: kind === "time" ? new Date(ms).toJSON() : kind })}
      onDone={() => toast(t.flowReset(flow))}
      onClose={onClose}
    >
      <Field label={t.resetTo} hint={t.resetHint}>
        <Select value={kind} options={Object.entries(t.resetKinds) as [typeof kind, string][]} onChange={setKind} />
      </Field>
      {kind === "time" && (
        <Field label={shared.timeIn(format.zone())}>
          <TextInput type="datetime-local" value={time} onChange={setTime} />
        </Field>
      )}
    </ActionDialog>
  );
}

export function DeleteDialog({ flow, usesServers, onClose }: Props & { usesServers?: boolean }) {
  const [force, setForce] = useState(false);
  const remove = (dryRun?: boolean, signal?: AbortSignal) =>
    del("/v1/flows/{flow}", {
      path: { flow },
      query: { dryRun, force: force || undefined },
      signal,
    }) as Promise<Dropped>;
  const done = () => {
    toast(t.flowDeleted(flow));
    go(href(["flows"]));
  };
  return (
    <ActionDialog
      title={t.deleteTitle(flow)}
      action={shared.delete}
      confirmName={flow}
      dryRun={{ key: flow, load: (signal) => remove(true, signal), show: ({ losses }) => <Losses losses={losses} /> }}
      run={() => remove()}
      command={ferromq(force ? "flow delete --skip-cleanup" : "flow delete", [flow])}
      onDone={done}
      onClose={onClose}
    >
      <p>{t.deleteNote}</p>
      {usesServers && (
        <div class="field">
          <Checkbox label={t.forceDelete} value={force} onChange={setForce} />
          <p class="small muted">{t.forceDeleteHint}</p>
        </div>
      )}
    </ActionDialog>
  );
}
