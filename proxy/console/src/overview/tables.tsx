// The overview's tables of groups and brokers.
import { Users } from "lucide-preact";
import {
  Badge,
  Button,
  Card,
  common,
  Empty,
  format,
  href,
  Loaded,
  Meter,
  type Schema,
  Sparkline,
  Status,
  shownName,
  Table,
  type Tone,
  useGet,
} from "../kit";
import { t } from "./texts";

type Group = Schema<"OverviewGroup">;
type Broker = Schema<"BrokerCheck">;

const BROKERS_SHOWN = 10;
const GROUP_TONES: Partial<Record<Group["state"], Tone>> = {
  stuck: "bad",
  fallingBehind: "bad",
  noMembers: "warn",
  behind: "warn",
  retrying: "warn",
  catchingUp: "warn",
  subscriptionsDiffer: "warn",
};
const BROKER_TONES: Record<Broker["state"], Tone> = {
  serving: "good",
  inSync: "good",
  refusing: "bad",
  waiting: "warn",
  drained: "warn",
  outOfSync: "warn",
  unreachable: "bad",
};

export function GroupsCard({ overview: { groups, counts } }: { overview: Schema<"Overview"> }) {
  const all = (
    <a class="link" href={href(["groups"])}>
      {counts.groups ? t.all(format.count(counts.groups)) : t.details}
    </a>
  );
  return (
    <Card title={common.pages.groups} note={t.longestFirst} actions={groups.length > 0 && all}>
      {groups.length === 0 ? (
        <Empty icon={Users} action={<Button href={href(["groups"])}>{t.openGroups}</Button>}>
          {t.noGroups}
        </Empty>
      ) : (
        <Table<Group>
          label={common.pages.groups}
          rows={groups}
          rowKey={(row) => `${row.group} ${row.topic}`}
          rowHref={(row) => href(["groups", row.group])}
          columns={[
            { title: t.group, class: "name", cell: (row) => <span translate={false}>{shownName(row.group)}</span> },
            {
              title: t.topic,
              class: "name muted",
              // Only this column tells the rows of one group apart.
              optional: new Set(groups.map((row) => row.group)).size === groups.length,
              cell: (row) => <span translate={false}>{shownName(row.topic)}</span>,
            },
            { title: t.members, number: true, optional: true, cell: (row) => format.count(row.members) },
            { title: t.lag, number: true, cell: (row) => format.count(row.lag) },
            { title: t.wait, number: true, cell: (row) => format.duration(row.waitMs || null) },
            {
              title: t.trend,
              optional: true,
              cell: (row) => <Sparkline values={row.lags} color={toneOf(row)} least={20} />,
            },
            { title: t.state, cell: (row) => <GroupState group={row} /> },
          ]}
        />
      )}
    </Card>
  );
}

const toneOf = (group: Group) =>
  group.state === "noMembers" && group.lag === 0 ? undefined : GROUP_TONES[group.state];

function GroupState({ group }: { group: Group }) {
  const { state, stuckQueues, catchUpMs } = group;
  const catching = state === "catchingUp" && catchUpMs != null && t.catchesUp(format.duration(catchUpMs));
  const text = state === "stuck" && stuckQueues > 0 ? t.stuck(stuckQueues) : catching || t.paces[state];
  return toneOf(group) || state === "paused" ? (
    <Badge tone={toneOf(group)}>{text}</Badge>
  ) : (
    <span class="muted">{text}</span>
  );
}

function roleOf({ id, state }: Broker): string {
  if (state === "waiting") return format.UNKNOWN;
  return id === 0 ? t.master : t.slave(id);
}

export function BrokersCard({ brokers }: { brokers: Broker[] }) {
  const healthy = (broker: Broker) => Number(BROKER_TONES[broker.state] === "good");
  // A long list is cut, so the brokers with a fault come first.
  const cut = brokers.length > BROKERS_SHOWN;
  const rows = cut ? brokers.toSorted((a, b) => healthy(a) - healthy(b)).slice(0, BROKERS_SHOWN) : brokers;
  const details = (
    <a class="link" href={href(["brokers"])}>
      {cut ? t.all(format.count(brokers.length)) : t.details}
    </a>
  );
  const names = new Set(brokers.map(({ name }) => name));
  return (
    <Card
      title={common.pages.brokers}
      note={brokers.length > 1 && t.brokerCount(brokers.length, names.size)}
      actions={details}
    >
      {brokers.length === 0 ? (
        <Empty command="ferromq doctor">{t.noBrokers}</Empty>
      ) : (
        <Table<Broker>
          label={common.pages.brokers}
          rows={rows}
          rowKey={(row) => `${row.name} ${row.id} ${row.address}`}
          rowHref={(row) => href(["brokers", row.name])}
          columns={[
            { title: t.broker, class: "name", cell: (row) => <span title={row.address}>{row.name}</span> },
            { title: t.role, class: "muted", cell: roleOf },
            {
              title: t.state,
              cell: (row) => <Status tone={BROKER_TONES[row.state]}>{t.conditions[row.state]}</Status>,
            },
            { title: t.disk, cell: (row) => <Disk percent={row.diskPercent} /> },
          ]}
        />
      )}
    </Card>
  );
}

/** The topics with the highest rates. The card uses the room that a short list of brokers leaves. */
export function TopicsCard({ rows }: { rows: number }) {
  const query = useGet("/v1/topics", { query: { sort: "-rate", limit: rows } }, { keep: true });
  const all = query.data && (
    <a class="link" href={href(["topics"], { sort: "-rate" })}>
      {t.all(format.count(query.data.total))}
    </a>
  );
  return (
    <Card title={common.pages.topics} note={t.busiestFirst} actions={all}>
      <Loaded query={query} rows={rows}>
        {({ items }) => (
          <Table
            label={common.pages.topics}
            rows={items}
            rowKey={({ name }) => name}
            rowHref={({ name }) => href(["topics", name])}
            columns={[
              { title: t.topic, class: "name", cell: ({ name }) => <span translate={false}>{shownName(name)}</span> },
              { title: t.in, number: true, cell: ({ rate }) => format.rate(rate) },
              { title: t.messages, number: true, cell: ({ messages }) => format.count(messages) },
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}

function Disk({ percent }: { percent: number | null | undefined }) {
  if (percent == null) return <Meter share={null} />;
  return <Meter share={percent / 100} tone={percent >= 90 ? "bad" : percent >= 80 ? "warn" : undefined} />;
}
