// The registration and the documentation of a type, with its examples, producers and consumers.
import { Plus } from "lucide-preact";
import { useState } from "preact/hooks";
import {
  Badge,
  Button,
  Card,
  type Column,
  Empty,
  Facts,
  Field,
  format,
  href,
  type Schema,
  Select,
  shownName,
  Table,
  TextArea,
  TextInput,
  Time,
} from "../../kit";
import { type Pair, repeatedName } from "../../messages/PairList";
import { EditableCard, type FormProps } from "../EditableCard";
import { consumerHref, declaring, type TypeDetail } from "../model";
import { Prose } from "../Prose";
import {
  Labels,
  LabelsField,
  labelsOf,
  Name,
  Owner,
  OwnerField,
  ServiceLink,
  TypeState,
  Unknown,
  useValues,
} from "../parts";
import { type Claim, ClaimDialog } from "../ServiceDialog";
import { t } from "../texts";
import { Examples } from "./Examples";

type Props = { detail: TypeDetail };
type Form = FormProps & { subject: TypeDetail };

export function About({ detail }: Props) {
  const { declaration, traffic } = detail;
  const editing = { list: "types", stored: detail.written, subject: detail } as const;
  return (
    <>
      <div class="columns split">
        <EditableCard title={t.documentation} editLabel={t.editDocumentation} form={DocumentationForm} {...editing}>
          {declaration?.description ? <Prose text={declaration.description} /> : <p class="muted">{t.noDescription}</p>}
        </EditableCard>
        <EditableCard title={t.registration} editLabel={t.editRegistration} form={RegistrationForm} {...editing}>
          <Facts
            facts={[
              [t.state, <TypeState state={detail.state} />],
              [t.owner, <Owner name={detail.owner} />],
              [t.labels, <Labels labels={declaration?.labels} />],
              [t.kind, detail.isEvent ? t.eventType : t.tag],
              [t.storedIn, <Name to={href(["topics", detail.topic])}>{shownName(detail.topic)}</Name>],
              [t.firstSent, traffic ? format.dateTime(traffic.firstMs) : <Unknown />],
            ]}
          />
        </EditableCard>
      </div>
      <div class="halves">
        <Producers detail={detail} />
        <Consumers detail={detail} />
      </div>
      <Examples detail={detail} />
    </>
  );
}

function DocumentationForm({ subject: { declaration }, wrap }: Form) {
  const [form, bind] = useValues(() => ({
    summary: declaration?.summary ?? "",
    description: declaration?.description ?? "",
  }));
  const inputs = (
    <>
      <Field label={t.summary}>
        <TextInput {...bind("summary")} />
      </Field>
      <Field label={t.description} hint={t.markdownHint}>
        <TextArea rows={10} {...bind("description")} />
      </Field>
      {form.description && (
        <div class="dry-run">
          <p class="muted small">{t.preview}</p>
          <Prose text={form.description} />
        </div>
      )}
    </>
  );
  return wrap({ summary: form.summary.trim() || undefined, description: form.description || undefined }, inputs);
}

function RegistrationForm({ subject: { declaration }, wrap }: Form) {
  const [form, bind] = useValues(() => ({
    owner: declaration?.owner ?? "",
    state: (declaration?.state ?? "active") as string,
    successor: declaration?.successor ?? "",
    sunset: declaration?.sunset ?? "",
    labels: Object.entries(declaration?.labels ?? {}) as Pair[],
  }));
  const isDeprecated = form.state === "deprecated";
  const changes = {
    owner: form.owner.trim() || undefined,
    state: form.state,
    successor: (isDeprecated && form.successor.trim()) || undefined,
    sunset: (isDeprecated && form.sunset.trim()) || undefined,
    labels: labelsOf(form.labels),
  };
  const inputs = (
    <>
      <OwnerField hint={t.typeOwnerHint} {...bind("owner")} />
      <Field label={t.state}>
        <Select options={Object.entries(t.states)} {...bind("state")} />
      </Field>
      {isDeprecated && (
        <div class="fields">
          <Field label={t.successor}>
            <TextInput mono {...bind("successor")} />
          </Field>
          <Field label={t.sunset}>
            <TextInput mono placeholder="2027-03-31" {...bind("sunset")} />
          </Field>
        </div>
      )}
      <LabelsField {...bind("labels")} />
    </>
  );
  return wrap(changes, inputs, repeatedName(form.labels));
}

const CLAIM_LISTS: Record<string, Claim["list"]> = {
  source: "sources",
  user: "users",
  group: "groups",
  address: "addresses",
};

function ClaimButton({ detail, claims, use }: Props & { claims: Claim[]; use: "sends" | "receives" }) {
  const [isOpen, setOpen] = useState(false);
  return (
    <>
      {claims.length > 0 && (
        <Button compact icon={Plus} {...declaring()} onClick={() => setOpen(true)}>
          {t.addToService}
        </Button>
      )}
      {isOpen && <ClaimDialog claims={claims} use={use} of={detail} onClose={() => setOpen(false)} />}
    </>
  );
}

function Producers({ detail }: Props) {
  const claims = detail.producers.flatMap(({ kind, name, service, isForwarded }) => {
    const list = CLAIM_LISTS[kind];
    return list && !service && !isForwarded ? [{ list, name }] : [];
  });
  const columns: Column<Schema<"TypeProducer">>[] = [
    {
      title: t.producer,
      class: "fill",
      cell: ({ kind, name, isForwarded }) => (
        <>
          <span class="muted">{t.producerKinds[kind]}</span> <Name>{shownName(name)}</Name>{" "}
          {isForwarded && <Badge>{t.forwarded}</Badge>}
        </>
      ),
    },
    { title: t.service, cell: ({ service }) => <ServiceLink name={service} /> },
    { title: t.rate, number: true, cell: ({ traffic }) => format.rate(traffic.perSecond) },
    { title: t.lastSent, number: true, cell: ({ traffic }) => <Time relative ms={traffic.lastMs} /> },
  ];
  const rowKey = (row: Schema<"TypeProducer">) => `${row.kind} ${row.isForwarded} ${row.name}`;
  return (
    <Card title={t.producers} actions={<ClaimButton detail={detail} claims={claims} use="sends" />}>
      {detail.producers.length > 0 ? (
        <Table label={t.producers} columns={columns} rows={detail.producers} rowKey={rowKey} />
      ) : (
        <Empty>{t.noProducers}</Empty>
      )}
    </Card>
  );
}

export type Consumer = TypeDetail["consumers"][number];

const consumerName = ({ kind, name }: Consumer) => (
  <>
    <span class="muted">{t.nodeKinds[kind]}</span> <Name>{shownName(name)}</Name>
  </>
);

/** The table of a type's consumers, with any further columns. */
export function ConsumerTable({ detail, columns }: Props & { columns: Column<Consumer>[] }) {
  const hidden = detail.consumerCount - detail.consumers.length;
  if (detail.consumerCount === 0) return <Empty>{t.noConsumers}</Empty>;
  return (
    <>
      {detail.consumers.length > 0 && (
        <Table
          label={t.consumers}
          columns={[{ title: t.consumer, class: "fill", cell: consumerName }, ...columns]}
          rows={detail.consumers}
          rowKey={({ kind, name }) => `${kind} ${name}`}
          rowHref={(row) => consumerHref(detail.channel, row)}
        />
      )}
      {hidden > 0 && <p class="muted small padded">{t.hiddenConsumers(hidden)}</p>}
    </>
  );
}

function Consumers({ detail }: Props) {
  const claims = detail.consumers.flatMap(({ kind, name, service }) =>
    kind === "group" && !service ? [{ list: "groups" as const, name }] : [],
  );
  const columns: Column<Consumer>[] = [
    {
      title: t.service,
      cell: ({ service, outputs }) => <ServiceLink name={service ?? outputs.find((it) => it.service)?.service} />,
    },
    {
      title: t.receives,
      cell: ({ isExact, filter }) => <span title={filter ?? ""}>{isExact ? t.allMessages : t.someMessages}</span>,
    },
  ];
  return (
    <Card title={t.consumers} actions={<ClaimButton detail={detail} claims={claims} use="receives" />}>
      <ConsumerTable detail={detail} columns={columns} />
    </Card>
  );
}
