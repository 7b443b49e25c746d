// The places where traffic, configuration and declarations disagree.

import { CircleCheck, RefreshCw, X } from "lucide-preact";
import {
  Badge,
  Button,
  type Column,
  Empty,
  ErrorNote,
  ferromq,
  get,
  ListCard,
  narrow,
  param,
  type Schema,
  Select,
  setParams,
  type Tone,
  useAction,
  usePagedList,
} from "../kit";
import { translated, withFullStop } from "../texts/reports";
import { channelHref, graphHref, listHref, typeHref } from "./links";
import { sampleNow, typeLabel } from "./model";
import { ChannelName, Name, OwnerFilter, Unknown } from "./parts";
import { t } from "./texts";

type Finding = Schema<"CatalogFinding">;
type Kind = Finding["kind"];

const TONES: Partial<Record<Kind, Tone>> = {
  loop: "bad",
  possibleLoop: "warn",
  schemaMismatch: "warn",
  deprecatedInUse: "warn",
  tagsAreIds: "warn",
  unsentType: "warn",
  unreadableDeclaration: "bad",
};

/** The page on which the cause can be seen or removed. */
function causeHref({ kind, channel, type }: Finding): string {
  if (!channel) return kind === "possibleLoop" ? graphHref() : listHref("services");
  if (kind === "loop" || kind === "possibleLoop" || kind === "unsentType") return graphHref(channel);
  if (type == null) return channelHref(channel);
  return typeHref(channel, type, kind === "schemaMismatch" ? "schema" : undefined);
}

function sentence({ message }: Finding) {
  const text = withFullStop(translated(message));
  return text.split(/`([^`]+)`/).map((part, at) => (at % 2 ? <code key={at}>{part}</code> : part));
}

export function Findings() {
  const [owner, channel] = [param("owner"), param("channel")];
  const kinds = Object.keys(t.findingKinds) as Kind[];
  const kind = kinds.find((one) => one === param("kind"));
  const ignore = kind && kinds.filter((one) => one !== kind);
  const list = usePagedList(["findings", owner, channel, kind], (parameters, signal) =>
    get("/v1/catalog/findings", { query: { ...parameters, owner, channel, ignore }, signal }),
  );
  const sample = useAction(() => sampleNow(channel));
  const columns: (Column<Finding> | false)[] = [
    {
      title: t.finding,
      class: narrow.value ? "lines" : undefined,
      cell: ({ kind, type }) => (
        <>
          <Badge tone={TONES[kind]}>{t.findingKinds[kind]}</Badge>
          {narrow.value && type != null && (
            <p class="clip">
              <Name>{typeLabel(type)}</Name>
            </p>
          )}
        </>
      ),
    },
    !narrow.value && {
      title: t.type,
      cell: ({ type }) => (type == null ? <Unknown /> : <Name>{typeLabel(type)}</Name>),
    },
    { title: t.channel, optional: true, class: "muted", cell: (row) => <ChannelName name={row.channel} /> },
    { title: t.details, class: "fill lines", cell: sentence },
    { title: t.owner, optional: true, cell: (row) => <Name>{row.owner ?? <Unknown />}</Name> },
  ];
  const tools = (
    <>
      {channel && (
        <Button label={t.remove(channel)} onClick={() => setParams({ channel: null, after: null })}>
          <ChannelName name={channel} />
          <X class="icon" aria-hidden="true" />
        </Button>
      )}
      <Select
        label={t.kind}
        value={kind ?? ""}
        options={[["", t.allFindings], ...Object.entries(t.findingKinds)]}
        onChange={(kind) => setParams({ kind, after: null })}
      />
      <OwnerFilter value={owner} onChange={(owner) => setParams({ owner, after: null })} />
      <Button icon={RefreshCw} busy={sample.busy} onClick={sample.run}>
        {t.sampleNow}
      </Button>
    </>
  );
  return (
    <>
      <ErrorNote error={sample.error} />
      <ListCard
        list={list}
        filter={t.filterFindings}
        label={t.lists.findings}
        columns={columns}
        tools={tools}
        rowKey={(row) => JSON.stringify([row.kind, row.channel, row.type, row.message])}
        rowHref={causeHref}
        empty={
          <Empty icon={CircleCheck} command={ferromq("event catalog check", channel ? [channel] : [], { owner })}>
            {kind || owner || channel ? t.noSuchFindings : t.noFindings}
          </Empty>
        }
      />
    </>
  );
}
