// The list of services, and the page of one.
import { Boxes, Network, Pencil, Trash2 } from "lucide-preact";
import { useState } from "preact/hooks";
import {
  Badge,
  Button,
  Card,
  type Column,
  Empty,
  Facts,
  format,
  get,
  ListCard,
  Loaded,
  Menu,
  Page,
  type Schema,
  Table,
  usePagedList,
  useQuery,
} from "../kit";
import { ExportMenu } from "./documents";
import { findService } from "./find";
import { channelHref, graphHref, listHref, serviceHref, typeHref } from "./links";
import { declaring, typeKey, typeLabel } from "./model";
import { Prose } from "./Prose";
import { ChannelName, DeleteDeclaration, Name, Owner, parent, Unknown } from "./parts";
import { CLAIMS, covers, ServiceDialog, type TypeRef } from "./ServiceDialog";
import { t } from "./texts";

type Service = Schema<"CatalogService">;

export function ServiceList() {
  const list = usePagedList("services", (query, signal) => get("/v1/catalog/services", { query, signal }));
  const columns: Column<Service>[] = [
    { title: t.service, sort: "name", cell: (row) => <Name>{row.declaration.name}</Name> },
    {
      title: t.description,
      optional: true,
      class: "muted fill",
      cell: (row) => <Name>{row.declaration.description}</Name>,
    },
    { title: t.owner, cell: (row) => <Name>{row.declaration.owner ?? <Unknown />}</Name> },
    { title: t.typesSent, number: true, optional: true, cell: (row) => format.count(row.observedSends.length) },
    { title: t.typesReceived, number: true, optional: true, cell: (row) => format.count(row.observedReceives.length) },
  ];
  return (
    <ListCard
      list={list}
      label={t.lists.services}
      columns={columns}
      rowKey={(row) => row.declaration.name}
      rowHref={(row) => serviceHref(row.declaration.name)}
      empty={<Empty icon={Boxes}>{t.noServices}</Empty>}
    />
  );
}

export function ServicePage({ name }: { name: string }) {
  const query = useQuery(name, (signal) => findService(name, signal));
  const [dialog, setDialog] = useState<"edit" | "delete">();
  const close = () => setDialog(undefined);
  const service = query.data;
  const actions = service && (
    <>
      <Button icon={Network} href={graphHref(`service:${name}`)}>
        {t.lists.graph}
      </Button>
      <ExportMenu service={name} />
      <Button icon={Pencil} {...declaring()} onClick={() => setDialog("edit")}>
        {t.edit}
      </Button>
      {service.declaration.revision != null && (
        <Menu items={[{ label: t.delete, icon: Trash2, ...declaring(), onClick: () => setDialog("delete") }]} />
      )}
    </>
  );
  const content = (
    <Loaded query={query}>
      {(found) => (found ? <Details service={found} /> : <Empty icon={Boxes}>{t.noSuchService(name)}</Empty>)}
    </Loaded>
  );
  return (
    <Page title={name} parent={{ ...parent(), href: listHref("services") }} note={t.service} actions={actions}>
      {service ? content : <Card>{content}</Card>}
      {service && dialog === "edit" && <ServiceDialog service={service} onClose={close} />}
      {dialog === "delete" && (
        <DeleteDeclaration
          list="services"
          name={name}
          query={{ name }}
          needs="super"
          effect={t.deletesService}
          onClose={close}
        />
      )}
    </Page>
  );
}

function Details({ service: { declaration, observedSends, observedReceives } }: { service: Service }) {
  const claims = CLAIMS.map((key) => {
    const names = declaration[key]?.join(", ");
    return [t.claims[key], names ? <code>{names}</code> : <Unknown />] as const;
  });
  return (
    <>
      <Card title={t.registration} padded>
        {declaration.description && <Prose text={declaration.description} />}
        <Facts facts={[[t.owner, <Owner name={declaration.owner} />], ...claims]} />
      </Card>
      <div class="halves">
        <Uses title={t.sends} declared={declaration.sends ?? []} observed={observedSends} />
        <Uses title={t.receives} declared={declaration.receives ?? []} observed={observedReceives} />
      </div>
    </>
  );
}

/** Compares the types that a service declares with those of its traffic. */
function Uses({ title, declared, observed }: { title: string; declared: TypeRef[]; observed: TypeRef[] }) {
  const unseen = declared.filter((one) => !observed.some((other) => covers(one, other)));
  const state = (row: TypeRef) => {
    if (unseen.includes(row)) return <Badge>{t.onlyDeclared}</Badge>;
    const isDeclared = declared.some((one) => covers(one, row));
    return isDeclared ? <span class="muted">{t.asDeclared}</span> : <Badge tone="warn">{t.notDeclared}</Badge>;
  };
  const columns: Column<TypeRef>[] = [
    { title: t.type, cell: ({ type }) => <Name>{type == null ? t.allTypes : typeLabel(type)}</Name> },
    { title: t.channel, class: "muted fill", cell: ({ channel }) => <ChannelName name={channel} /> },
    { title: t.state, cell: state },
  ];
  const rows = [...observed, ...unseen];
  const rowHref = ({ channel, type }: TypeRef) => (type == null ? channelHref(channel) : typeHref(channel, type));
  return (
    <Card title={title}>
      {rows.length > 0 ? (
        <Table label={title} columns={columns} rows={rows} rowKey={typeKey} rowHref={rowHref} />
      ) : (
        <Empty>{t.noUses}</Empty>
      )}
    </Card>
  );
}
