// The dialogs that change a subject.
import { useState } from "preact/hooks";
import { indentJson } from "../body/json";
import { useValues } from "../catalog/parts";
import { t as catalog } from "../catalog/texts";
import { Impact, MODES, useSettled } from "../catalog/type/SchemaDialog";
import { isTaken } from "../editor/current";
import { literally, Rows } from "../editor/inputs";
import {
  ActionDialog,
  curl,
  del,
  Field,
  ferromq,
  go,
  href,
  Notice,
  NumberInput,
  post,
  put,
  type Schema,
  Select,
  TextArea,
  TextInput,
  toast,
  versionOf,
} from "../kit";
import { FORMATS, isOfFormat, ROUTE, type Row, subjectHref, t, updating, type Version } from "./model";

type Props = { row: Row; onClose: () => void };
type Reference = Schema<"SchemaReference">;
const NEWEST = -1;

const ifTaken = (error: unknown) => (isTaken(error) ? Promise.reject(error) : undefined);

/** Without a row, the dialog also asks for the name of the subject. */
export function VersionDialog({
  name,
  row,
  base,
  onClose,
}: {
  name: string;
  row?: Row;
  base?: Version;
  onClose: () => void;
}) {
  const [{ subject, ...body }, bind] = useValues(() => ({
    subject: name,
    format: base?.format ?? "json",
    schema: indentJson(base?.schema ?? ""),
    references: base?.references ?? [],
  }));
  const request = { path: { subject: subject.trim() }, body };
  const key = useSettled(JSON.stringify(request));
  const cells = (it: Reference, change: (it: Reference) => void, at: number) => (
    <>
      {(["name", "subject"] as const).map((field) => (
        <TextInput
          key={field}
          mono
          label={`${t[field]} ${at}`}
          placeholder={t[field]}
          value={it[field]}
          onChange={(text) => change({ ...it, [field]: text })}
        />
      ))}
      <NumberInput
        min={1}
        label={`${t.version} ${at}`}
        placeholder={t.newest}
        value={it.version === NEWEST ? undefined : it.version}
        onChange={(version = NEWEST) => change({ ...it, version })}
      />
    </>
  );
  return (
    <ActionDialog
      wide
      title={row ? t.newVersion : t.create}
      action={catalog.saveVersion}
      needs={row && updating(row)}
      command={curl("PUT", ROUTE, request)}
      dryRun={{
        key: subject.trim() && body.schema.trim() ? key : null,
        load: async (signal) => {
          // A change of nothing only checks the name.
          if (!row)
            await put(ROUTE, { ...request, body: {}, query: { dryRun: true }, isNew: true, signal }).catch(ifTaken);
          return post("/v1/catalog/impact", { body: { ...request.path, ...body }, signal });
        },
        show: (impact) => <Impact impact={impact} mode={row?.compatibility ?? ""} isBinary={body.format !== "json"} />,
        refuses: (impact) => impact.faults.length > 0,
      }}
      basis={versionOf(row)}
      run={() => put(ROUTE, { ...request, isNew: !row })}
      onDone={(saved) => {
        toast(catalog.schemaSaved);
        go(subjectHref(saved.name));
      }}
      onClose={onClose}
    >
      {!row && (
        <Field label={t.subject} hint={t.subjectHint}>
          <TextInput mono required {...bind("subject")} />
        </Field>
      )}
      <Field label={t.format}>
        <Select options={Object.entries(FORMATS) as [Version["format"], string][]} {...bind("format")} />
      </Field>
      <Field label={t.schema}>
        <TextArea mono rows={10} {...bind("schema")} />
      </Field>
      <Rows<Reference>
        label={t.references}
        hint={t.referencesHint}
        class="schema-reference"
        rows={body.references}
        blank={{ name: "", subject: "", version: NEWEST, id: 0 }}
        onChange={bind("references").onChange}
        cells={cells}
      />
    </ActionDialog>
  );
}

export function SettingsDialog({ row: shown, onClose }: Props) {
  const [row] = useState(shown);
  const { name, channel, compatibility, enforce } = row;
  const [form, bind] = useValues(() => ({ compatibility, enforce }));
  // An unchanged level is not sent, so that the subject keeps following the registry's default.
  const body = { ...form, compatibility: form.compatibility === compatibility ? undefined : form.compatibility };
  const levels: Row["enforce"][] = channel?.startsWith("bus:") ? ["off", "tag", "reject"] : ["off", "reject"];
  return (
    <ActionDialog
      title={t.settings}
      action={t.save}
      needs={updating(row)}
      command={ferromq("schema update", [], { subject: name, ...body })}
      basis={versionOf(row)}
      run={() => put(ROUTE, { path: { subject: name }, body })}
      onClose={onClose}
    >
      <Field label={t.compatibility} hint={catalog.compatibilityHint}>
        <Select mono options={literally(...MODES) as [Row["compatibility"], string][]} {...bind("compatibility")} />
      </Field>
      {channel && !isOfFormat(name) && (
        <Field label={t.enforcement} hint={t.enforcementHint}>
          <Select options={levels.map((it) => [it, t.enforce[it]])} {...bind("enforce")} />
        </Field>
      )}
    </ActionDialog>
  );
}

export function DeleteDialog({ row, onClose, ...query }: Props & { version?: number; permanent: boolean }) {
  const [{ version, permanent }, path] = [query, { subject: row.name }];
  const count = version ? 1 : permanent ? row.deletedVersions : row.liveVersions;
  const left = row.liveVersions - (permanent ? 0 : count);
  return (
    <ActionDialog
      danger
      title={t.delete(permanent, version)}
      action={t.confirmDelete}
      needs={updating(row)}
      confirmName={permanent ? row.name : undefined}
      command={ferromq(permanent ? "schema delete --permanent" : "schema delete", [], { subject: row.name, version })}
      dryRun={{
        key: query,
        load: (signal) => del(ROUTE, { path, query: { ...query, dryRun: true }, signal }),
        show: () => t.deletes(count, left),
      }}
      run={() => del(ROUTE, { path, query })}
      onDone={() => permanent && left === 0 && count === row.deletedVersions && go(href(["schemas"]))}
      onClose={onClose}
    >
      {permanent ? <Notice tone="warn">{t.permanentWarning}</Notice> : <p>{t.softNote}</p>}
      {!permanent && left === 0 && <Notice tone="warn">{t.lastVersion}</Notice>}
    </ActionDialog>
  );
}
