// The list of topics and buses, and the page of one.
import { Layers, Network, Trash2 } from "lucide-preact";
import { useState } from "preact/hooks";
import {
  Button,
  Card,
  type Column,
  Empty,
  Facts,
  Field,
  format,
  get,
  href,
  ListCard,
  Loaded,
  Menu,
  Notice,
  Page,
  type Schema,
  TextArea,
  usePagedList,
  useQuery,
} from "../kit";
import { type Pair, repeatedName } from "../messages/PairList";
import { ExportMenu } from "./documents";
import { EditableCard, type FormProps } from "./EditableCard";
import { findChannel } from "./find";
import { channelHref, graphHref, listHref } from "./links";
import { declaring, editable, onChannel } from "./model";
import { Prose } from "./Prose";
import {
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
    { title: t.channel, sort: "name", cell: (row) => <Name>{row.channel}</Name> },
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
      rowHref={(row) => channelHref(row.channel)}
      empty={<Empty icon={Layers}>{t.noChannels}</Empty>}
    />
  );
}

export function ChannelPage(props: { channel: string }) {
  const query = useQuery(props.channel, (signal) => findChannel(props.channel, signal));
  const channel = query.data?.channel ?? props.channel;
  const [isDeleting, setDeleting] = useState(false);
  const row = query.data;
  const actions = row && (
    <>
      <Button href={listHref("findings", { channel })}>{t.lists.findings}</Button>
      <Button icon={Network} href={graphHref(channel)}>
        {t.lists.graph}
      </Button>
      <ExportMenu channel={channel} />
      {row.declaration && (
        <Menu
          items={[
            { label: t.deleteDeclaration, icon: Trash2, ...declaring(channel), onClick: () => setDeleting(true) },
          ]}
        />
      )}
    </>
  );
  return (
    <Page title={channel} parent={parent()} actions={actions}>
      {row ? (
        <>
          {row.other && <Notice tone="warn">{t.unlistedTypes(format.count(row.other.messages))}</Notice>}
          <Registration row={row} />
          <TypeList filter channel={channel} empty={<Empty>{t.channelHasNoTypes}</Empty>} />
        </>
      ) : (
        <Card>
          <Loaded query={query}>{() => <Empty icon={Layers}>{t.noSuchChannel(channel)}</Empty>}</Loaded>
        </Card>
      )}
      {isDeleting && (
        <DeleteDeclaration
          list="channels"
          name={channel}
          query={{ channel: row?.declaration?.channel ?? channel }}
          needs={onChannel("Update", channel)}
          effect={t.deletesChannel}
          onClose={() => setDeleting(false)}
        />
      )}
    </Page>
  );
}

function Registration({ row }: { row: Channel }) {
  const { owner, description, labels } = row.declaration ?? {};
  return (
    <EditableCard
      title={t.registration}
      editLabel={t.editRegistration}
      list="channels"
      stored={editable(row.channel, row.declaration)}
      subject={row}
      form={RegistrationForm}
    >
      {description && <Prose text={description} />}
      <Facts
        facts={[
          [t.owner, <Owner name={owner} />],
          [t.labels, <Labels labels={labels} />],
          [t.storedIn, <Name to={href(["topics", row.topic])}>{row.topic}</Name>],
          [t.rate, format.rate(row.traffic?.perSecond)],
        ]}
      />
    </EditableCard>
  );
}

function RegistrationForm({ subject: { declaration }, wrap }: FormProps & { subject: Channel }) {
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
