// The parts of a Kafka record to send, and the subjects that encode its key and its value.
import { Plus, X } from "lucide-preact";
import { Button, Combo, Field, NumberInput, type Schema, Select, TextInput, useGet } from "../kit";
import type { Message } from "./message";
import { fieldText, type RecordBytes } from "./record";
import { t } from "./texts";
import "./messages.css";

interface Bytes<Form> {
  form: Form | "text" | "base64" | "null";
  text: string;
}

interface Header {
  /** A binary name is kept until it is edited. */
  name: RecordBytes;
  value: Bytes<never>;
}

export interface RecordForm {
  key: Bytes<"int32" | "int64" | "subject">;
  keySubject: string;
  subject: string;
  headers: Header[];
  timestampMs: number | undefined;
}

function bytesForm(field: RecordBytes | null | undefined): Bytes<never> {
  if (field == null) return { form: "null", text: "" };
  return typeof field === "string" ? { form: "text", text: field } : { form: "base64", text: field.base64 };
}

function fieldOf({ form, text }: Bytes<string>): RecordBytes | null {
  if (form === "null") return null;
  return form === "base64" ? { base64: text } : text;
}

/** The form for a copy of a stored record, or for a new one. */
export function recordForm(record: Message["record"]): RecordForm {
  return {
    key: bytesForm(record?.key),
    keySubject: "",
    subject: "",
    headers: (record?.headers ?? []).map(({ name, value }) => ({ name, value: bytesForm(value) })),
    timestampMs: record?.timestampMs ?? undefined,
  };
}

export function recordOf({ key, headers, timestampMs }: RecordForm): Schema<"KafkaRecord"> {
  return {
    key: fieldOf(key),
    headers: headers.map(({ name, value }) => ({ name, value: fieldOf(value) })),
    timestampMs: timestampMs ?? null,
  };
}

/** The parameters with which the server encodes the record. */
export function encodingOf({ key, keySubject, subject }: RecordForm) {
  return {
    subject: subject.trim() || undefined,
    keySubject: key.form === "subject" ? keySubject.trim() : undefined,
    keyFormat: key.form === "int32" || key.form === "int64" ? key.form : undefined,
  };
}

/** Typing into a null field makes it text. */
const typed = <Form,>({ form }: Bytes<Form>, text: string): Bytes<Form> => ({
  form: form === "null" ? "text" : form,
  text,
});

interface Props {
  value: RecordForm;
  /** The JSON of the copied key, which replaces its bytes when a subject is chosen. */
  keyJson?: string;
  onChange: (value: RecordForm) => void;
}

export function RecordInput({ value, keyJson, onChange }: Props) {
  const { key, headers } = value;
  const set = (changed: Partial<RecordForm>) => onChange({ ...value, ...changed });
  const setHeader = (index: number, header: Header) => set({ headers: headers.with(index, header) });
  const setKeyForm = (form: RecordForm["key"]["form"]) => {
    const text = form === "subject" && key.form === "base64" ? (keyJson ?? key.text) : key.text;
    set({ key: { form, text: form === "null" ? "" : text } });
  };
  const forms = [
    ["text", t.text],
    ["base64", "Base64"],
    ["null", "null"],
  ] as const;
  return (
    <>
      <div class="fields">
        <div class="with-unit">
          <Field label={t.key}>
            <TextInput mono value={key.text} onChange={(text) => set({ key: typed(key, text) })} />
          </Field>
          <Select
            label={t.keyFormat}
            options={[...forms, ["int32", "int32"], ["int64", "int64"], ["subject", t.subject]]}
            value={key.form}
            onChange={setKeyForm}
          />
        </div>
        {key.form === "subject" && (
          <Field label={t.keySubject}>
            <SubjectInput required value={value.keySubject} onChange={(keySubject) => set({ keySubject })} />
          </Field>
        )}
        <Field label={t.valueSubject} hint={t.valueSubjectHint}>
          <SubjectInput value={value.subject} onChange={(subject) => set({ subject })} />
        </Field>
        <Field label={t.timestamp} hint={t.timestampHint}>
          <NumberInput min={-1} value={value.timestampMs} onChange={(timestampMs) => set({ timestampMs })} />
        </Field>
      </div>
      <fieldset class="field pair-list" aria-label={t.headers}>
        {headers.length > 0 && <span>{t.headers}</span>}
        {headers.map((header, index) => (
          <div key={index} class="row">
            <TextInput
              mono
              label={t.name}
              placeholder={t.name}
              value={fieldText(header.name)}
              onChange={(name) => setHeader(index, { ...header, name })}
            />
            <TextInput
              mono
              label={t.value}
              placeholder={t.value}
              value={header.value.text}
              onChange={(text) => setHeader(index, { ...header, value: typed(header.value, text) })}
            />
            <Select
              label={t.headerFormat}
              options={forms}
              value={header.value.form}
              onChange={(form) =>
                setHeader(index, { ...header, value: { form, text: form === "null" ? "" : header.value.text } })
              }
            />
            <Button
              kind="quiet"
              icon={X}
              label={t.removeTerm(fieldText(header.name))}
              onClick={() => set({ headers: headers.toSpliced(index, 1) })}
            />
          </div>
        ))}
        <Button
          kind="link"
          compact
          icon={Plus}
          onClick={() => set({ headers: [...headers, { name: "", value: { form: "text", text: "" } }] })}
        >
          {t.addHeader}
        </Button>
      </fieldset>
    </>
  );
}

function SubjectInput(props: { value: string; required?: boolean; onChange: (name: string) => void }) {
  const query = { q: props.value, limit: 20 };
  const subjects = useGet("/v1/subjects", { query }, { refreshMs: 0, keep: true, delayMs: 200 });
  return <Combo suggestions={subjects.data?.items.map((subject) => subject.name) ?? []} {...props} />;
}
