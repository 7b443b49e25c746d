// The Protobuf or Avro schema with which the messages of a type are decoded.
import { FolderOpen, Pencil, Trash2 } from "lucide-preact";
import { useState } from "preact/hooks";
import { JsonText } from "../../body/BodyViewer";
import {
  ActionDialog,
  Button,
  Card,
  Checkbox,
  curl,
  Field,
  ferromq,
  request,
  type Schema,
  Segments,
  Select,
  TextArea,
  TextInput,
  toast,
  useQuery,
  versionOf,
} from "../../kit";
import { chooseFile } from "../../messages/files";
import { declaring, isBus, nameOf, onChannel, type TypeDetail, typeLabel } from "../model";
import { t } from "../texts";

const ROUTE = "/v1/catalog/formats";
const FRAMINGS = ["auto", "none", "confluent"] as const;
const KINDS = { protobuf: "Protobuf", avro: "Avro" };
const FILE_BYTES_MAX = 256 << 10;

type Format = Schema<"BinaryFormat">;
type Kind = keyof typeof KINDS;
type Scope = "type" | "channel";
type Props = { detail: TypeDetail; stored: Format | undefined; scope: Scope; onClose: () => void };

const kindOf = (format: Format | undefined): Kind => (format?.avro == null ? "protobuf" : "avro");

export function FormatCard({ detail }: { detail: TypeDetail }) {
  const [dialog, setDialog] = useState<"edit" | "remove">();
  const [opened, setOpened] = useState(0);
  const own = detail.declaration?.format;
  const stored = own ?? detail.channelFormat ?? undefined;
  const scope: Scope = stored && !own ? "channel" : "type";
  // The type has no version of its format. A dry run of the removal has one, together with the format.
  const query = { channel: detail.channel, ...(scope === "type" && { type: detail.type }), dryRun: "true" };
  const load = (signal: AbortSignal) => request<Format>("DELETE", `${ROUTE}?${new URLSearchParams(query)}`, { signal });
  const current = useQuery(dialog ? opened : null, async (signal) => (stored ? load(signal) : null), { refreshMs: 0 });
  const isReady = dialog && !current.loading;
  const props = { detail, stored: current.data ?? stored, scope, onClose: () => setDialog(undefined) };
  const show = (kind: typeof dialog) => () => {
    setOpened(opened + 1);
    setDialog(kind);
  };
  const actions = (
    <>
      <Button compact icon={Pencil} {...declaring(detail.channel)} onClick={show("edit")}>
        {stored ? t.binary.edit : t.binary.add}
      </Button>
      {stored && (
        <Button compact icon={Trash2} {...declaring(detail.channel)} onClick={show("remove")}>
          {t.binary.remove}
        </Button>
      )}
    </>
  );
  const note = stored && `${KINDS[kindOf(stored)]} · ${t.binary.scopes[scope]}`;
  return (
    <>
      <Card title={t.binary.title} note={note} actions={actions} padded>
        {stored ? (
          <JsonText text={(stored[kindOf(stored)] ?? "").replaceAll("\r\n", "\n")} />
        ) : (
          <p class="muted">{t.binary.none}</p>
        )}
      </Card>
      {isReady && dialog === "edit" && <EditDialog {...props} />}
      {isReady && dialog === "remove" && <RemoveDialog {...props} />}
    </>
  );
}

/** Opens the file dialog, and passes the name and the text of the file. */
function chooseText(use: (name: string, text: string) => void) {
  chooseFile(async (file) =>
    file.size > FILE_BYTES_MAX ? toast(t.binary.tooLarge) : use(file.name, await file.text()),
  );
}

function EditDialog({ detail: { channel, type }, stored, onClose, ...props }: Props) {
  const [scope, setScope] = useState(props.scope);
  const [kind, setKind] = useState(kindOf(stored));
  const [text, setText] = useState(stored?.[kindOf(stored)] ?? "");
  const [message, setMessage] = useState(stored?.message ?? "");
  const [framing, setFraming] = useState(stored?.framing ?? "auto");
  const [imports, setImports] = useState(Object.entries(stored?.imports ?? {}));
  const [keeps, setKeeps] = useState(true);
  // Stored Avro messages can be read only with the schema that wrote them.
  const replaced = kind === "avro" && stored?.avro && stored.avro !== text ? stored.avro : undefined;
  const earlier = [...(replaced && keeps ? [replaced] : []), ...(stored?.earlier ?? [])];
  const format: Format = {
    ...(kind === "avro" ? { avro: text, earlier } : { protobuf: text, message: message.trim() || undefined }),
    imports: Object.fromEntries(imports),
    framing: framing === "auto" ? undefined : framing,
  };
  const body = { channel, type: scope === "type" ? type : undefined, format };
  const load = (name: string, content: string) => {
    setKind(/\.proto$/i.test(name) ? "protobuf" : "avro");
    setText(content);
  };
  return (
    <ActionDialog
      wide
      title={t.binary.title}
      action={t.save}
      needs={onChannel("Update", channel)}
      command={curl("PUT", ROUTE, { body })}
      run={() => request("PUT", ROUTE, { body, version: scope === props.scope ? versionOf(stored)?.tag : undefined })}
      onDone={() => toast(t.binary.saved)}
      onClose={onClose}
    >
      <div class="row wrap">
        <Segments
          label={t.binary.kind}
          value={kind}
          options={Object.entries(KINDS) as [Kind, string][]}
          onChange={setKind}
        />
        {props.scope === "type" && stored ? null : (
          <Segments
            label={t.binary.scope}
            value={scope}
            options={Object.entries(t.binary.scopes) as [Scope, string][]}
            onChange={setScope}
          />
        )}
        <Button compact icon={FolderOpen} onClick={() => chooseText(load)}>
          {t.binary.choose}
        </Button>
      </div>
      <Field label={t.binary.text}>
        <TextArea mono required rows={10} value={text} onChange={setText} />
      </Field>
      {replaced && <Checkbox label={t.binary.keep} value={keeps} onChange={setKeeps} />}
      {kind === "protobuf" && (
        <Field label={t.binary.message} hint={t.binary.messageHint}>
          <TextInput mono value={message} onChange={setMessage} />
        </Field>
      )}
      <Field label={t.binary.framing}>
        <Select options={FRAMINGS.map((it) => [it, t.binary.framings[it]])} value={framing} onChange={setFraming} />
      </Field>
      <Imports imports={imports} onChange={setImports} />
    </ActionDialog>
  );
}

/** A browser gives only the name of a file, so the user completes its import path. */
function Imports({ imports, onChange }: { imports: [string, string][]; onChange: (all: [string, string][]) => void }) {
  return (
    <>
      {imports.map(([path, text], at) => (
        <div key={at} class="row">
          <TextInput
            mono
            required
            class="grow"
            label={t.binary.importPath}
            value={path}
            onChange={(name) => onChange(imports.map((it, index) => (index === at ? [name, text] : it)))}
          />
          <Button
            kind="quiet"
            icon={Trash2}
            label={t.remove(path)}
            onClick={() => onChange(imports.filter((_, index) => index !== at))}
          />
        </div>
      ))}
      <div class="row wrap">
        <Button
          compact
          icon={FolderOpen}
          onClick={() => chooseText((name, text) => onChange([...imports, [name, text]]))}
        >
          {t.binary.addImport}
        </Button>
        <span class="muted small">{t.binary.importHint}</span>
      </div>
    </>
  );
}

function RemoveDialog({ detail: { channel, type }, stored, scope, onClose }: Props) {
  const query = new URLSearchParams({ channel, ...(scope === "type" && { type }) });
  const place = { [isBus(channel) ? "bus" : "topic"]: nameOf(channel) };
  return (
    <ActionDialog
      danger
      title={t.binary.remove}
      action={t.delete}
      needs={onChannel("Update", channel)}
      command={ferromq("schema delete", scope === "type" ? [type] : [], place)}
      basis={versionOf(stored)}
      // The option `query` would omit the empty type of messages without a tag.
      run={() => request("DELETE", `${ROUTE}?${query}`)}
      onDone={() => toast(t.binary.removed)}
      onClose={onClose}
    >
      <p>{t.binary.removes(scope === "type" ? typeLabel(type) : channel)}</p>
    </ActionDialog>
  );
}
