// The proxies, nameservers and controllers.

import { Badge, Card, Empty, format, Loaded, Status, Table, useGet } from "../kit";
import { reportText } from "../texts/reports";
import { t } from "./texts";

const ALL = { query: { limit: 1000 } };

export function Servers() {
  const [proxies, nameservers, controllers] = [
    useGet("/v1/proxies", ALL),
    useGet("/v1/nameservers", ALL),
    useGet("/v1/controllers", ALL),
  ];
  // The addresses of the controllers are among the settings of the brokers.
  const hasBrokers = nameservers.data?.items.some(({ brokers }) => brokers);
  return (
    <>
      <Card title={t.proxies}>
        <Loaded query={proxies} rows={2}>
          {({ items }) =>
            items.length === 0 ? (
              <Empty>{t.noProxies}</Empty>
            ) : (
              <Table
                label={t.proxies}
                rows={items}
                rowKey={({ id }) => id}
                columns={[
                  {
                    title: t.name,
                    cell: ({ name, current }) => (
                      <>
                        <span translate={false}>{name}</span> {current && <Badge>{t.thisProxy}</Badge>}
                      </>
                    ),
                  },
                  { title: t.address, class: "mono", cell: ({ addresses }) => addresses.join(", ") },
                  { title: t.grpcClients, number: true, optional: true, cell: ({ clients }) => format.count(clients) },
                  { title: t.version, class: "muted", optional: true, cell: ({ version }) => version },
                  {
                    title: t.proxyStarted,
                    class: "muted",
                    optional: true,
                    cell: ({ startedMs }) => format.relative(startedMs),
                  },
                ]}
              />
            )
          }
        </Loaded>
      </Card>
      <div class="halves">
        <Card title={t.nameservers}>
          <Loaded query={nameservers} rows={2}>
            {({ items }) => (
              <Table
                label={t.nameservers}
                rows={items}
                rowKey={({ address }) => address}
                columns={[
                  { title: t.address, class: "mono", cell: ({ address }) => address },
                  { title: t.state, cell: ({ error }) => <Reachable error={error} /> },
                  { title: t.brokers, number: true, cell: ({ brokers }) => format.count(brokers) },
                  { title: t.topics, number: true, cell: ({ topics }) => format.count(topics) },
                ]}
              />
            )}
          </Loaded>
        </Card>
        <Card title={t.controllers}>
          <Loaded query={controllers} rows={2}>
            {({ items, missing }) =>
              items.length === 0 ? (
                <p class="padded muted">{hasBrokers && !missing?.length ? t.noControllers : t.unknownControllers}</p>
              ) : (
                <Table
                  label={t.controllers}
                  rows={items}
                  rowKey={({ address }) => address}
                  columns={[
                    { title: t.address, class: "mono", cell: ({ address }) => address },
                    { title: t.state, cell: ({ error }) => <Reachable error={error} /> },
                    {
                      title: t.role,
                      cell: ({ leader, error }) =>
                        leader ? t.leader : <span class="muted">{error ? format.UNKNOWN : t.follower}</span>,
                    },
                  ]}
                />
              )
            }
          </Loaded>
        </Card>
      </div>
    </>
  );
}

function Reachable({ error }: { error: string | null | undefined }) {
  return error ? (
    <Badge tone="bad" title={reportText(error)}>
      {t.unreachable}
    </Badge>
  ) : (
    <Status tone="good">{t.running}</Status>
  );
}
