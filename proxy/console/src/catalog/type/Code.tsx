// The code that is generated from the schema of an event type.
import { Code as CodeIcon, Download } from "lucide-preact";
import { download } from "../../body/download";
import {
  Button,
  Card,
  Command,
  CopyButton,
  Empty,
  ferromq,
  Loaded,
  param,
  post,
  type Schema,
  Segments,
  Select,
  setParams,
  useQuery,
} from "../../kit";
import { typeHref } from "../links";
import { isBus, nameOf, type TypeDetail } from "../model";
import { t } from "../texts";
import { zip } from "./zip";

const LANGUAGES: [Schema<"CodeLanguage">, string][] = [
  ["java", "Java"],
  ["go", "Go"],
  ["python", "Python"],
  ["typescript", "TypeScript"],
  ["rust", "Rust"],
];

export function Code({ detail }: { detail: TypeDetail }) {
  const { channel, type, schemaVersion } = detail;
  if (isBus(channel) && detail.isEvent && schemaVersion) return <Files detail={detail} />;
  const needsSchema = isBus(channel) && detail.isEvent;
  const action = needsSchema && <Button href={typeHref(channel, type, "schema")}>{t.addSchema}</Button>;
  return (
    <Card>
      <Empty
        icon={CodeIcon}
        action={action}
        command={
          isBus(channel)
            ? undefined
            : ferromq("schema code", type ? [type] : [], { topic: nameOf(channel), language: "java", out: "events" })
        }
      >
        {needsSchema ? t.codeNeedsSchema : t.codeNeedsBus}
      </Empty>
    </Card>
  );
}

function Files({ detail: { channel, type, schemaVersion } }: { detail: TypeDetail }) {
  const [bus, language] = [nameOf(channel), LANGUAGES.find(([id]) => id === param("language"))?.[0] ?? "java"];
  const query = useQuery(
    [bus, type, language, schemaVersion],
    (signal) => post("/v1/buses/{bus}/code", { path: { bus }, body: { language, types: [type] }, signal }),
    { refreshMs: 0 },
  );
  const files = query.data?.files;
  const actions = (
    <>
      <span translate={false} class="contents">
        <Segments
          label={t.language}
          value={language}
          options={LANGUAGES}
          onChange={(language) => setParams({ language, file: null })}
        />
      </span>
      <Button icon={Download} disabled={!files} onClick={() => download(zip(files ?? []), `${type}-${language}.zip`)}>
        {t.downloadAll}
      </Button>
    </>
  );
  return (
    <Card title={t.tabs.code} note={t.version(schemaVersion ?? 0)} actions={actions} padded>
      <Loaded query={query}>{({ files }) => <File files={files} />}</Loaded>
      <Command text={ferromq("schema code", [type], { bus, language, out: "events" })} />
    </Card>
  );
}

function File({ files }: { files: Schema<"GeneratedFile">[] }) {
  const file =
    files.find(({ path }) => path === param("file")) ??
    files.find(({ path }) => /events\.\w+$/i.test(path)) ??
    files[0];
  if (!file) return null;
  return (
    <div class="exhibit">
      <div class="row wrap">
        <Select
          mono
          label={t.file}
          value={file.path}
          options={files.map(({ path }) => [path, path])}
          onChange={(file) => setParams({ file })}
        />
        <CopyButton text={file.content} />
        <span class="muted small">{file.starter ? t.starterFile : t.generatedFile}</span>
      </div>
      <pre key={file.path} class="body-text source-text" tabIndex={0} translate={false}>
        {file.content}
      </pre>
    </div>
  );
}
