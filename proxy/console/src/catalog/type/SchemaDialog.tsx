// Saves a new version of a schema, which is written by hand or inferred from traffic, after showing its impact.

import { useEffect, useState } from "preact/hooks";
import { indentJson } from "../../body/json";
import { exact } from "../../editor/exact";
import { stringify, tryParse } from "../../editor/json";
import {
  ActionDialog,
  Dialog,
  Field,
  format,
  Loaded,
  MissingBrokers,
  Notice,
  type Schema,
  Select,
  TextArea,
  toast,
  useQuery,
} from "../../kit";
import { translated } from "../../texts/reports";
import { declare, declareCommand, onChannel, type TypeDetail } from "../model";
import { Name, useValues } from "../parts";
import { Contact } from "../teams";
import { t } from "../texts";
import { annotated, sensitiveMarks } from "./annotations";

export const MODES = [
  "backward",
  "backward_transitive",
  "forward",
  "forward_transitive",
  "full",
  "full_transitive",
  "none",
];
const EMPTY = '{"type": "object", "required": [], "properties": {}}';
/** The impact reads up to 10,000 messages, so it waits for a pause in typing. */
const TYPING_MS = 500;
const LISTED_MAX = 10;

type Props = { detail: TypeDetail; onClose: () => void };

export function SchemaDialog({ adopts, ...props }: Props & { adopts: boolean }) {
  const { channel, type, schemas } = props.detail;
  const inferred = useQuery(
    adopts ? [channel, type] : null,
    (signal) => exact("GET", "/v1/catalog/inferred-schema", { query: { channel, type }, signal }),
    { refreshMs: 0 },
  );
  const stored = schemas.at(-1);
  if (!adopts)
    return <Form {...props} title={t.editSchema} initial={stored === undefined ? EMPTY : stringify(stored)} />;
  if (!inferred.data) {
    return (
      <Dialog wide title={t.adopt} onClose={props.onClose}>
        <Loaded query={inferred}>{() => null}</Loaded>
      </Dialog>
    );
  }
  const { schema, messages } = inferred.data;
  const hint = `${t.inferredFrom(messages)} ${stored === undefined ? "" : t.keepsAnnotations}`;
  return <Form {...props} title={t.adopt} hint={hint} initial={stringify(annotated(schema, stored))} />;
}

function Form({ onClose, ...props }: Props & { title: string; initial: string; hint?: string }) {
  // The page refreshes the type, but the edit began with this revision.
  const [opened, setOpened] = useState<TypeDetail | undefined>(props.detail);
  const detail = opened ?? props.detail;
  const { channel, type } = detail;
  const storedMode: string = detail.compatibility ?? "backward";
  const [form, bind] = useValues(() => ({ text: indentJson(props.initial), compatibility: storedMode }));
  const settled = useSettled(form.text);
  const schema = tryParse(form.text);
  const declaration = { ...detail.written, schema, compatibility: form.compatibility };
  return (
    <ActionDialog
      wide
      title={props.title}
      action={t.saveVersion}
      needs={onChannel("Update", channel)}
      command={declareCommand("types", declaration)}
      dryRun={{
        key: schema === undefined ? null : settled,
        load: (signal) => exact("POST", "/v1/catalog/impact", { json: { channel, type, schema }, signal }),
        show: (impact) => <Impact impact={impact} mode={storedMode} />,
      }}
      onContinue={() => setOpened(undefined)}
      run={() => declare("types", declaration)}
      onDone={() => toast(t.schemaSaved)}
      onClose={onClose}
    >
      <Field label={t.jsonSchema} hint={props.hint} error={schema === undefined && t.notJson}>
        <TextArea mono rows={12} {...bind("text")} />
      </Field>
      <Field label={t.compatibility} hint={t.compatibilityHint}>
        <Select mono options={MODES.map((mode) => [mode, mode])} {...bind("compatibility")} />
      </Field>
      {schema !== undefined && sensitiveMarks(schema) < sensitiveMarks(detail.schemas.at(-1)) && (
        <Notice tone="warn">{t.fewerSensitive}</Notice>
      )}
    </ActionDialog>
  );
}

/** The text, or null while the user is typing. */
export function useSettled(text: string) {
  const [settled, setSettled] = useState(text);
  useEffect(() => {
    const timer = setTimeout(() => setSettled(text), TYPING_MS);
    return () => clearTimeout(timer);
  }, [text]);
  return settled === text ? text : null;
}

export function Faults({ faults }: { faults: Schema<"Fault">[] }) {
  return (
    <ul translate={false}>
      {faults.map(({ path, error }, at) => (
        <li key={at}>
          <code>{path}</code> {translated(error)}
        </li>
      ))}
    </ul>
  );
}

export function Impact({
  impact,
  mode,
  isBinary,
}: {
  impact: Schema<"SchemaImpact">;
  mode: string;
  isBinary?: boolean;
}) {
  const { faults, examined, misfits, paths, consumers, consumerCount, services } = impact;
  const names = consumers.slice(0, LISTED_MAX).map(({ name }) => name);
  return (
    <div class="exhibit">
      {faults.length > 0 && (
        <Notice tone="warn">
          <b>{t.incompatible(mode)}</b>
          <Faults faults={faults} />
        </Notice>
      )}
      {consumers.slice(0, LISTED_MAX).map(
        ({ kind, name, breaks }) =>
          breaks.length > 0 && (
            <Notice key={`${kind} ${name}`} tone="warn">
              <b>{t.breaks(name)}</b>
              <Faults faults={breaks} />
            </Notice>
          ),
      )}
      {faults.length === 0 && <p>{t.compatible}</p>}
      {!isBinary && (
        <p>
          <b>{t.misfits(misfits, examined)}</b> <code>{Object.keys(paths).join(", ")}</code>
        </p>
      )}
      <p>
        {t.receivedBy(consumerCount)} <Name>{format.list(names)}</Name>
        {names.length > 0 && consumerCount > names.length && " …"}
      </p>
      {services.map(({ name, sends, receives, owner, contact }) => (
        <p key={name}>
          {t.serviceUses(name, sends, receives)} {owner && t.ownedBy(owner)} {contact && <Contact text={contact} />}
        </p>
      ))}
      <MissingBrokers missing={impact.missing} />
    </div>
  );
}
