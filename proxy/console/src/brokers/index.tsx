// The brokers and the other servers of the cluster.
import { Server } from "lucide-preact";
import { can, common, Empty, Freshness, format, get, href, ListCard, Page, type PageProps, usePagedList } from "../kit";
import { BrokerPage } from "./Broker";
import { Disk, type Group, GroupState, masterOf } from "./parts";
import { Servers } from "./Servers";
import { t } from "./texts";

export default function Brokers({ path: [name] }: PageProps) {
  return name ? <BrokerPage key={name} name={name} /> : <BrokerList />;
}

function BrokerList() {
  const list = usePagedList("brokers", (query, signal) => get("/v1/brokers", { query, signal }));
  const fullest = (group: Group) => {
    const shares = group.replicas.flatMap(({ diskUsed }) => diskUsed ?? []);
    return shares.length ? Math.max(...shares) : null;
  };
  const replicas = ({ replicas, epoch }: Group) =>
    epoch == null
      ? format.count(replicas.length)
      : t.inSyncOf(replicas.filter(({ inSync }) => inSync).length, replicas.length);
  return (
    <Page title={common.pages.brokers} note={t.listNote} actions={<Freshness query={list} />}>
      <ListCard<Group>
        list={list}
        label={common.pages.brokers}
        filter={(Boolean(list.q) || (list.data?.total ?? 0) > 10) && common.filter}
        rowKey={(group) => group.name}
        rowHref={(group) => href(["brokers", group.name])}
        columns={[
          { title: t.group, sort: "name", cell: (group) => <span translate={false}>{group.name}</span> },
          { title: t.state, sort: "state", cell: (group) => <GroupState group={group} /> },
          {
            title: t.master,
            class: "mono",
            optional: true,
            cell: (group) => masterOf(group)?.address ?? format.UNKNOWN,
          },
          { title: t.replicas, number: true, cell: replicas },
          { title: t.epoch, number: true, optional: true, cell: (group) => format.count(group.epoch) },
          { title: t.in, number: true, optional: true, cell: (group) => format.rate(masterOf(group)?.inPerSecond) },
          { title: t.out, number: true, optional: true, cell: (group) => format.rate(masterOf(group)?.outPerSecond) },
          { title: t.stored, number: true, optional: true, cell: (group) => format.bytes(masterOf(group)?.logBytes) },
          { title: t.disk, optional: true, cell: (group) => <Disk share={fullest(group)} /> },
          {
            title: t.settings,
            class: "muted",
            optional: true,
            cell: ({ replicas, differences }) =>
              replicas.every(({ error }) => error) ? format.UNKNOWN : t.differences(differences.length),
          },
        ]}
        empty={
          <Empty icon={Server} command="ferromq doctor">
            {t.noBrokers}
          </Empty>
        }
      />
      {can(["List", "Cluster"]) && <Servers />}
    </Page>
  );
}
