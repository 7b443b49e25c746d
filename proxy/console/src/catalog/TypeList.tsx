// The list of types, the search of the whole catalogue, and the declaration of a new type.
import { BookOpen, SearchX } from "lucide-preact";
import type { ComponentChildren } from "preact";
import {
  ActionDialog,
  Button,
  Card,
  type Column,
  Combo,
  common,
  Empty,
  Field,
  FilterInput,
  ferromq,
  format,
  get,
  go,
  isLimited,
  ListCard,
  Loaded,
  MissingBrokers,
  param,
  type Schema,
  Select,
  setParams,
  shownName,
  Table,
  TextInput,
  Time,
  useGet,
  usePagedList,
} from "../kit";
import { channelHref, serviceHref, teamHref, typeHref } from "./links";
import { declare, declareCommand, nameOf, onChannel, typeKey, typeLabel } from "./model";
import { ChannelName, Name, OwnerField, OwnerFilter, TypeState, Unknown, useNames, useValues } from "./parts";
import { t } from "./texts";

const HITS_MAX = 100;

export function Types() {
  const [search, owner] = [param("search"), param("owner")];
  const words = search.trim();
  const empty = (
    <Empty icon={BookOpen} command={ferromq("pub", ["orders", '{"id":1}'], { tag: "paid" })}>
      {isLimited() ? t.noneReadable : t.noTypes}
    </Empty>
  );
  return (
    <>
      <div class="row wrap toolbar">
        <FilterInput label={t.search} value={search} onChange={(search) => setParams({ search })} />
        {!words && <OwnerFilter value={owner} onChange={(owner) => setParams({ owner, after: null })} />}
      </div>
      {words ? <Hits q={words} /> : <TypeList owner={owner} empty={owner ? <Empty>{t.ownsNoTypes}</Empty> : empty} />}
    </>
  );
}

export function TypeList(props: {
  channel?: string;
  owner?: string;
  filter?: boolean;
  tools?: ComponentChildren;
  empty: ComponentChildren;
}) {
  const { channel, owner } = props;
  const list = usePagedList(["types", channel, owner], (parameters, signal) =>
    get("/v1/catalog/types", { query: { ...parameters, channel, owner }, signal }),
  );
  const columns: (Column<Schema<"CatalogType">> | false)[] = [
    { title: t.type, sort: "name", cell: (row) => <Name>{typeLabel(row.type)}</Name> },
    !channel && { title: t.channel, class: "muted", cell: (row) => <ChannelName name={row.channel} /> },
    { title: t.summary, optional: true, class: "muted fill", cell: (row) => <Name>{row.summary}</Name> },
    { title: t.owner, sort: "owner", optional: true, cell: (row) => <Name>{row.owner ?? <Unknown />}</Name> },
    { title: t.state, optional: true, cell: (row) => <TypeState state={row.state} /> },
    { title: t.producers, number: true, optional: true, cell: (row) => format.count(row.producerCount) },
    { title: t.consumers, number: true, optional: true, cell: (row) => format.count(row.consumerCount) },
    { title: t.rate, sort: "perSecond", number: true, cell: (row) => format.rate(row.traffic?.perSecond) },
    {
      title: t.lastSent,
      sort: "lastMs",
      number: true,
      optional: true,
      cell: (row) => <Time relative ms={row.traffic?.lastMs} />,
    },
  ];
  return (
    <ListCard
      list={list}
      filter={props.filter ? common.filter : false}
      tools={props.tools}
      label={t.lists.types}
      columns={columns}
      rowKey={typeKey}
      rowHref={(row) => typeHref(row.channel, row.type)}
      empty={props.empty}
    />
  );
}

function hitHref({ kind, name, channel }: Schema<"CatalogHit">): string {
  if (channel) return kind === "type" ? typeHref(channel, name) : channelHref(channel);
  return kind === "team" ? teamHref(name) : serviceHref(name);
}

function Hits({ q }: { q: string }) {
  const hits = useGet("/v1/catalog/search", { query: { q, limit: HITS_MAX } }, { keep: true, delayMs: 120 });
  const { total = 0, missing } = hits.data ?? {};
  const columns: Column<Schema<"CatalogHit">>[] = [
    {
      title: t.name,
      cell: (hit) => (
        <Name>{hit.kind === "channel" ? shownName(nameOf(hit.channel ?? hit.name)) : typeLabel(hit.name)}</Name>
      ),
    },
    { title: t.kind, optional: true, class: "muted", cell: (hit) => t.hitKinds[hit.kind] },
    { title: t.channel, class: "muted", cell: (hit) => <ChannelName name={hit.channel} /> },
    { title: t.owner, optional: true, cell: (hit) => <Name>{hit.owner ?? <Unknown />}</Name> },
    { title: t.matchingFields, class: "mono fill", cell: (hit) => hit.fields.join(", ") },
  ];
  const count = total > HITS_MAX ? t.bestHits(HITS_MAX, format.count(total)) : common.total(format.count(total));
  const none = (
    <Empty icon={SearchX} action={<Button onClick={() => setParams({ search: null })}>{common.clearFilter}</Button>}>
      {t.noHits(q)}
    </Empty>
  );
  return (
    <>
      <MissingBrokers missing={missing} />
      <Card footer={total > 0 && <span class="muted small">{count}</span>}>
        <Loaded query={hits} rows={8}>
          {({ items }) =>
            items.length ? (
              <Table label={t.hits} columns={columns} rows={items} rowKey={hitHref} rowHref={hitHref} />
            ) : (
              none
            )
          }
        </Loaded>
      </Card>
    </>
  );
}

export function NewTypeDialog({ onClose }: { onClose: () => void }) {
  const [form, bind] = useValues(() => ({ channel: "", type: "", summary: "", owner: "", state: "draft" }));
  const [channel, type] = [form.channel.trim().replace(/^(?=[^:]+$)/, "topic:"), form.type.trim()];
  const declaration = {
    channel,
    type,
    summary: form.summary.trim() || undefined,
    owner: form.owner.trim() || undefined,
    state: form.state,
    revision: 0,
  };
  return (
    <ActionDialog
      title={t.create.types}
      action={t.declare}
      needs={channel ? onChannel("Update", channel) : undefined}
      command={declareCommand("types", declaration)}
      run={() => declare("types", declaration)}
      onDone={() => go(typeHref(channel, type))}
      onClose={onClose}
    >
      <div class="fields">
        <Field label={t.channel} hint={t.channelHint}>
          <Combo mono required suggestions={useNames("channels")} {...bind("channel")} />
        </Field>
        <Field label={t.type} hint={t.typeHint}>
          <TextInput mono {...bind("type")} />
        </Field>
      </div>
      <Field label={t.summary}>
        <TextInput {...bind("summary")} />
      </Field>
      <div class="fields">
        <OwnerField {...bind("owner")} />
        <Field label={t.state}>
          <Select options={Object.entries(t.states)} {...bind("state")} />
        </Field>
      </div>
    </ActionDialog>
  );
}
