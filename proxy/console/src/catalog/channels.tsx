// The list of topics and buses, and the part of a topic's page that the catalogue provides.
import { Layers, Trash2 } from "lucide-preact";
import { useEffect, useState } from "preact/hooks";
import {
  Button,
  Card,
  type Column,
  Empty,
  Facts,
  Field,
  format,
  get,
  go,
  href,
  ListCard,
  Loaded,
  Menu,
  Notice,
  Page,
  type Query,
  route,
  type Schema,
  Skeleton,
  TextArea,
  usePagedList,
  useQuery,
} from "../kit";
import { type Pair, repeatedName } from "../messages/PairList";
import { ExportMenu } from "./documents";
import { EditableCard, type FormProps } from "./EditableCard";
import { type Entry, findTopic } from "./find";
import { aboutHref, listHref } from "./links";
import { declaring, editable, nameOf, onChannel } from "./model";
import { Prose } from "./Prose";
import {
  ChannelName,
  DeleteDeclaration,
  Labels,
  LabelsField,
  labelsOf,
  Name,
  Owner,
  OwnerField,
  parent,
  Unknown,
  useValues,
} from "./parts";
import { TypeList } from "./TypeList";
import { t } from "./texts";

type Channel = Schema<"CatalogChannel">;

export function ChannelList() {
  const list = usePagedList("channels", (query, signal) => get("/v1/catalog/channels", { query, signal }));
  const columns: Column<Channel>[] = [
    { title: t.channel, sort: "name", cell: (row) => <ChannelName name={row.channel} /> },
    {
      title: t.description,
      optional: true,
      class: "muted fill",
      cell: (row) => <Name>{row.declaration?.description}</Name>,
    },
    { title: t.owner, optional: true, cell: (row) => <Name>{row.declaration?.owner ?? <Unknown />}</Name> },
    { title: t.lists.types, number: true, cell: (row) => format.count(row.typeCount) },
    { title: t.consumers, number: true, optional: true, cell: (row) => format.count(row.consumerCount) },
    { title: t.rate, sort: "perSecond", number: true, cell: (row) => format.rate(row.traffic?.perSecond) },
  ];
  return (
    <ListCard
      list={list}
      label={t.lists.channels}
      columns={columns}
      rowKey={(row) => row.channel}
      rowHref={(row) => aboutHref(row.topic)}
      empty={<Empty icon={Layers}>{t.noChannels}</Empty>}
    />
  );
}

/** Leads from `#/catalog/CHANNEL` to the page of the channel's topic. */
export function ChannelRedirect({ channel }: { channel: string }) {
  const query = useQuery(channel, (signal) => findTopic(channel, signal), { refreshMs: 0 });
  const topic = query.data;
  useEffect(() => {
    if (topic) go(href(["topics", topic, "about"], Object.fromEntries(route.value.params)), { replace: true });
  }, [topic]);
  return (
    <Page title={nameOf(channel)} parent={parent()}>
      <Card>
        <Loaded query={query}>
          {() => (topic ? <Skeleton /> : <Empty icon={Layers}>{t.noSuchChannel(channel)}</Empty>)}
        </Loaded>
      </Card>
    </Page>
  );
}

export function About({ query }: { query: Query<Entry> }) {
  const [isDeleting, setDeleting] = useState(false);
  const entry = query.data;
  if (!entry) {
    return (
      <Card>
        <Loaded query={query}>{() => null}</Loaded>
      </Card>
    );
  }
  const { channel, row } = entry;
  const empty = <Empty>{t.channelHasNoTypes}</Empty>;
  const remove = { label: t.deleteDeclaration, icon: Trash2, ...declaring(channel), onClick: () => setDeleting(true) };
  const tools = (
    <>
      <Button href={listHref("findings", { channel })}>{t.lists.findings}</Button>
      <ExportMenu channel={channel} />
      {row?.declaration && <Menu items={[remove]} />}
    </>
  );
  return (
    <Loaded query={query}>
      {() => (
        <>
          {row?.other && <Notice tone="warn">{t.unlistedTypes(format.count(row.other.messages))}</Notice>}
          <Registration entry={entry} />
          {row ? <TypeList filter channel={channel} tools={tools} empty={empty} /> : <Card>{empty}</Card>}
          {isDeleting && (
            <DeleteDeclaration
              list="channels"
              name={nameOf(channel)}
              query={{ channel: row?.declaration?.channel ?? channel }}
              needs={onChannel("Update", channel)}
              effect={t.deletesChannel}
              onClose={() => setDeleting(false)}
            />
          )}
        </>
      )}
    </Loaded>
  );
}

function Registration({ entry: { channel, row } }: { entry: Entry }) {
  const { owner, description, labels } = row?.declaration ?? {};
  return (
    <EditableCard
      title={t.registration}
      editLabel={t.editRegistration}
      list="channels"
      stored={editable(channel, row?.declaration)}
      subject={{ declaration: row?.declaration }}
      form={RegistrationForm}
    >
      {description && <Prose text={description} />}
      <Facts
        facts={[
          [t.owner, <Owner name={owner} />],
          [t.labels, <Labels labels={labels} />],
          [t.nameInApi, <code key="">{channel}</code>],
        ]}
      />
    </EditableCard>
  );
}

function RegistrationForm({ subject: { declaration }, wrap }: FormProps & { subject: Partial<Channel> }) {
  const [form, bind] = useValues(() => ({
    owner: declaration?.owner ?? "",
    description: declaration?.description ?? "",
    labels: Object.entries(declaration?.labels ?? {}) as Pair[],
  }));
  const changes = {
    owner: form.owner.trim() || undefined,
    description: form.description || undefined,
    labels: labelsOf(form.labels),
  };
  const inputs = (
    <>
      <OwnerField hint={t.channelOwnerHint} {...bind("owner")} />
      <Field label={t.description} hint={t.markdownHint}>
        <TextArea {...bind("description")} />
      </Field>
      <LabelsField {...bind("labels")} />
    </>
  );
  return wrap(changes, inputs, repeatedName(form.labels));
}
