// The export of AsyncAPI and OpenAPI documents, and their import with its plan.
import { Download, FileUp } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { download } from "../body/download";
import {
  ActionDialog,
  Button,
  Checkbox,
  Dialog,
  errorText,
  Field,
  ferromq,
  get,
  Menu,
  MissingBrokers,
  post,
  type Schema,
  TextInput,
  toast,
} from "../kit";
import { chooseFile } from "../messages/files";
import { t } from "../texts/documents";
import { isBus, nameOf } from "./model";
import { useValues } from "./parts";

const FILE_BYTES_MAX = 16 << 20;
/** An import saves its declarations one after another. */
const IMPORT_MS = 600_000;

/** Downloads the document of a service or a channel or, without either, of the whole catalogue. */
export function ExportMenu({ service, channel }: { service?: string; channel?: string }) {
  const [noted, setNoted] = useState<Schema<"CatalogDocument">>();
  const item = (label: string, format: "asyncapi" | "asyncapi-3.1" | "openapi") => ({
    label,
    onClick: async () => {
      try {
        const answer = await get("/v1/catalog/export", { query: { service, channel, format } });
        download([answer.content], answer.fileName);
        if (answer.notes.length + answer.missing.length > 0) setNoted(answer);
      } catch (error) {
        toast(errorText(error), { tone: "bad" });
      }
    },
  });
  const items = [item("AsyncAPI 3.0", "asyncapi"), item("AsyncAPI 3.1", "asyncapi-3.1")];
  return (
    <>
      <Menu icon={Download} items={[...items, isBus(channel ?? "") && item("OpenAPI 3.1", "openapi")]}>
        {t.export}
      </Menu>
      {noted && (
        <Dialog wide title={t.exportNotes} onClose={() => setNoted(undefined)}>
          <MissingBrokers missing={noted.missing} />
          <Notes notes={noted.notes} />
        </Dialog>
      )}
    </>
  );
}

/** The text of a file. Its byte order mark selects UTF-16. */
async function textOf(file: File): Promise<string> {
  const bytes = new Uint8Array(await file.arrayBuffer());
  const encoding = { 255: "utf-16le", 254: "utf-16be" }[bytes[0] ?? 0] ?? "utf-8";
  return new TextDecoder(encoding, { fatal: true }).decode(bytes);
}

export function ImportDialog({ onClose }: { onClose: () => void }) {
  const [file, setFile] = useState<{ name: string; id: number; text?: string; error?: string }>();
  const [form, bind] = useValues(() => ({ service: "", channel: "", create: false, overwrite: false }));
  const read = async (chosen: File) => {
    const named = { name: chosen.name, id: (file?.id ?? 0) + 1 };
    if (chosen.size > FILE_BYTES_MAX) return setFile({ ...named, error: t.tooLarge });
    const text = await textOf(chosen).catch(() => undefined);
    setFile({ ...named, text, error: text === undefined ? t.notUnicode : undefined });
  };
  const { create, overwrite } = form;
  const [service, channel] = [form.service.trim() || undefined, form.channel.trim() || undefined];
  const body = { document: file?.text ?? "", fileName: file?.name, service, channel, create, overwrite };
  const place = channel ? { [isBus(channel) ? "bus" : "topic"]: nameOf(channel) } : {};
  const flags = `${create ? " --create" : ""}${overwrite ? " --overwrite" : ""}`;
  return (
    <ActionDialog
      wide
      title={t.title}
      action={t.import}
      needs="super"
      command={ferromq(`event catalog import${flags}`, [], { f: file?.name ?? "asyncapi.yaml", service, ...place })}
      dryRun={{
        key: file?.text === undefined ? null : [file.id, form],
        load: (signal) => post("/v1/catalog/import", { query: { dryRun: true }, body, signal }),
        show: (plan) => <Plan plan={plan} />,
      }}
      run={() => post("/v1/catalog/import", { body, signal: AbortSignal.timeout(IMPORT_MS) })}
      onDone={() => toast(t.imported)}
      onClose={onClose}
    >
      <div class="exhibit">
        <div class="row wrap">
          <Button icon={FileUp} onClick={() => chooseFile(read)}>
            {t.choose}
          </Button>
          {file && <code>{file.name}</code>}
        </div>
        <p class={file?.error ? "small bad" : "small muted"}>{file?.error ?? t.fileHint}</p>
      </div>
      <Field label={t.service} hint={t.serviceHint}>
        <TextInput {...bind("service")} />
      </Field>
      <Field label={t.channel} hint={t.channelHint}>
        <TextInput mono {...bind("channel")} />
      </Field>
      <Checkbox label={t.create} {...bind("create")} />
      <Checkbox label={t.overwrite} {...bind("overwrite")} />
    </ActionDialog>
  );
}

function Plan({ plan: { changes, unchanged, notes } }: { plan: Schema<"CatalogImported"> }) {
  const created = changes.filter(({ change }) => change === "create").length;
  return (
    <div class="exhibit">
      <b>{t.summary(created, changes.length - created, unchanged)}</b>
      {changes.map(({ change, kind, name, before, after }) => {
        const line = (
          <>
            {t.changes[change]} {t.kinds[kind]} <code>{name}</code>
          </>
        );
        const key = `${kind} ${name}`;
        return change === "create" ? (
          <p key={key}>{line}</p>
        ) : (
          <Folded key={key} summary={line} lines={differences(before, after)} />
        );
      })}
      {notes.length > 0 && <b>{t.notes}</b>}
      <Notes notes={notes} />
    </div>
  );
}

/** For each field that differs, a line with the old value and a line with the new one. */
function differences(before: unknown, after: unknown): string[] {
  const sides = [before, after] as Record<string, unknown>[];
  return Object.keys(Object.assign({}, ...sides)).flatMap((field) => {
    const texts = sides.map((side) => JSON.stringify(side[field]));
    return texts[0] === texts[1]
      ? []
      : texts.flatMap((text, at) => (text ? `${at ? "+" : "-"} ${field}: ${text}` : []));
  });
}

function Notes({ notes }: { notes: Schema<"DocumentNote">[] }) {
  const quoted = (text: string) => text.split("`").map((part, at) => (at % 2 ? <code key={at}>{part}</code> : part));
  return (
    <div class="exhibit">
      {notes.map((note) => (
        <Folded key={`${note.kind} ${note.subject}`} summary={quoted(t.note(note))} lines={note.places} />
      ))}
    </div>
  );
}

function Folded({ summary, lines }: { summary: ComponentChildren; lines: string[] }) {
  return (
    <details class="plan-entry">
      <summary>{summary}</summary>
      <pre class="body-text" tabIndex={0} translate={false}>
        {lines.join("\n")}
      </pre>
    </details>
  );
}
