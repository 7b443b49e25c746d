// The tabs of a group after the first: queues, members, instances, messages in flight and settings.
import { CircleCheck, Layers, Pencil, Plug, Radio, Trash2 } from "lucide-preact";
import { visible } from "../body/BodyViewer";
import {
  Badge,
  Button,
  Card,
  Command,
  Empty,
  Facts,
  format,
  get,
  hrefWith,
  ListCard,
  Notice,
  param,
  type Schema,
  shownName,
  Time,
  usePagedList,
} from "../kit";
import { position } from "../messages/message";
import { Attributes, count, Name, sdk, wait } from "./cells";
import { Lanes } from "./Lanes";
import { LocalList } from "./LocalList";
import { enableCommand, receiveCommand } from "./settings";
import { t } from "./texts";

type Props = { group: Schema<"GroupDetail"> };
type Unacked = Schema<"UnackedMessage">;

const open = (message: Unacked) => hrefWith({ topic: message.topic, message: position(message) });
const isOpen = (message: Unacked) => message.topic === param("topic") && position(message) === param("message");

export function Queues({ group }: Props) {
  const rows = group.queueList;
  const key = (it: Schema<"GroupQueue">) => [it.topic, it.liteTopic, it.broker, it.queue].join(" ");
  const current = rows.find((it) => it.head && isOpen(it.head));
  return (
    <LocalList
      label={t.tabs.queues}
      rows={rows}
      rowKey={key}
      rowHref={(it) => (it.head && !it.liteTopic ? open(it.head) : undefined)}
      current={current && key(current)}
      sort="-waitMs"
      keys={{ name: key, lag: (it) => it.lag, waitMs: (it) => it.waitMs, inFlight: (it) => it.inFlight }}
      columns={[
        {
          title: t.topic,
          sort: "name",
          cell: (it) => <Name>{it.liteTopic ? `${it.topic} / ${it.liteTopic}` : shownName(it.topic)}</Name>,
        },
        rows.some((queue) => queue.partition != null) && {
          title: t.partition,
          cell: (queue) => format.count(queue.partition),
        },
        { title: t.queue, cell: (it) => <Name>{`${it.broker} / ${it.queue}`}</Name> },
        rows.some((it) => it.client) && {
          title: t.member,
          class: "mono muted topics",
          optional: true,
          cell: (it) => it.client,
        },
        { title: t.committed, number: true, optional: true, cell: (it) => count(it.consumed) },
        { title: t.end, number: true, optional: true, cell: (it) => count(it.end) },
        { title: t.inFlight, sort: "inFlight", number: true, optional: true, cell: (it) => count(it.inFlight) },
        { title: t.lag, sort: "lag", number: true, cell: (it) => count(it.lag) },
        { title: t.wait, sort: "waitMs", number: true, optional: true, cell: (it) => wait(it.waitMs) },
        {
          title: t.advanced,
          class: "muted",
          cell: (it) =>
            it.stuckMs != null ? (
              <Badge tone="bad">{t.stuckFor(format.duration(it.stuckMs))}</Badge>
            ) : (
              <Time relative ms={it.lastConsumedMs} />
            ),
        },
      ]}
      empty={
        <Empty icon={Layers} command={receiveCommand(group.name)}>
          {t.noQueues}
        </Empty>
      }
    />
  );
}

export function Members({ group }: Props) {
  const rows = group.memberList;
  const text = (it: Schema<"GroupMember">) =>
    Object.entries(it.subscriptions)
      .filter(([topic]) => !topic.startsWith("%RETRY%"))
      .map(([topic, filter]) => (filter === "*" || !filter ? shownName(topic) : `${shownName(topic)} (${filter})`))
      .join(", ");
  const counts = new Map<string, number>();
  for (const row of rows.filter(text)) counts.set(text(row), (counts.get(text(row)) ?? 0) + 1);
  const usual = [...counts].toSorted((a, b) => b[1] - a[1])[0]?.[0];
  return (
    <>
      {group.subscriptionsDiffer && <Notice tone="warn">{t.differText}</Notice>}
      <LocalList
        label={t.members}
        rows={rows}
        rowKey={(it) => `${it.client} ${it.address}`}
        sort="name"
        keys={{
          name: (it) => it.client,
          user: (it) => it.user,
          lane: (it) => it.lane,
          version: sdk,
          queues: (it) => it.queues,
        }}
        columns={[
          { title: t.client, sort: "name", class: "mono", cell: (it) => it.client },
          rows.some((member) => member.user) && {
            title: t.user,
            sort: "user",
            optional: true,
            cell: (member) => <Name>{member.user || format.UNKNOWN}</Name>,
          },
          rows.some((member) => member.lane) && {
            title: t.lane,
            sort: "lane",
            cell: (member) => <Name>{member.lane ?? format.UNKNOWN}</Name>,
          },
          { title: t.address, class: "mono muted", optional: true, cell: (it) => it.address },
          { title: t.sdk, sort: "version", cell: (it) => <Name>{sdk(it)}</Name> },
          { title: t.tabs.queues, sort: "queues", number: true, cell: (it) => count(it.queues) },
          {
            title: t.subscriptions,
            class: "fill lines",
            cell: (it) =>
              text(it) ? (
                <>
                  <code>{text(it)}</code> {text(it) !== usual && <Badge tone="warn">{t.differs}</Badge>}
                </>
              ) : (
                format.UNKNOWN
              ),
          },
        ]}
        empty={<Empty icon={Plug}>{t.noMembers}</Empty>}
      />
    </>
  );
}

export function Instances({ group }: { group: string }) {
  const list = usePagedList(
    ["instances", group],
    (query, signal) => get("/v1/groups/{group}/instances", { path: { group }, query, signal }),
    { sort: "-lag" },
  );
  return (
    <ListCard<Schema<"GroupInstance">>
      list={list}
      label={t.tabs.instances}
      filter={t.filterInstances}
      rowKey={(row) => `${row.instance} ${row.topic}`}
      columns={[
        { title: t.instance, sort: "name", class: "mono fill", cell: (row) => visible(row.instance) },
        { title: t.topic, class: "muted", cell: (row) => <Name>{shownName(row.topic)}</Name> },
        { title: t.lag, sort: "lag", number: true, cell: (row) => count(row.lag) },
        { title: t.inFlight, sort: "inFlight", number: true, optional: true, cell: (row) => count(row.inFlight) },
        { title: t.absent, sort: "absentMs", number: true, optional: true, cell: (row) => wait(row.absentMs) },
      ]}
      empty={<Empty icon={Radio}>{t.noInstances}</Empty>}
    />
  );
}

export function InFlight({ group }: { group: string }) {
  const list = usePagedList(
    ["in-flight", group],
    (query, signal) => get("/v1/groups/{group}/in-flight", { path: { group }, query, signal }),
    { sort: "-attempts" },
  );
  const key = (it: Unacked) => `${it.topic} ${position(it)}`;
  const current = list.data?.items.find(isOpen);
  return (
    <ListCard<Unacked>
      list={list}
      label={t.inFlight}
      filter={t.filterInFlight}
      rowKey={key}
      rowHref={open}
      current={current && key(current)}
      columns={[
        { title: t.message, class: "mono", cell: (it) => visible(it.keys || it.id || position(it)) },
        { title: t.topic, class: "muted", cell: (it) => <Name>{shownName(it.topic)}</Name> },
        { title: t.queue, class: "muted", optional: true, cell: (it) => <Name>{`${it.broker} / ${it.queue}`}</Name> },
        { title: t.offset, number: true, optional: true, cell: (it) => format.count(it.offset) },
        {
          title: t.attempts,
          sort: "attempts",
          number: true,
          cell: ({ attempts }) => ((attempts ?? 0) > 1 ? <Badge tone="warn">{attempts}</Badge> : count(attempts)),
        },
        {
          title: t.stored,
          sort: "storedMs",
          number: true,
          optional: true,
          class: "muted",
          cell: (it) => <Time relative ms={it.storedMs} />,
        },
        { title: t.visibleAgain, sort: "visibleMs", number: true, cell: (it) => <Time relative ms={it.visibleMs} /> },
      ]}
      empty={<Empty icon={CircleCheck}>{t.noneInFlight}</Empty>}
    />
  );
}

export function Settings({ group, open }: Props & { open: (dialog: "edit" | "delete") => void }) {
  const { settings } = group;
  const broadcasts = settings.model === "broadcasting";
  const [resource, reserved] = [`Group:${group.name}`, group.system && t.reserved];
  const edit = (
    <Button compact icon={Pencil} needs={["Update", resource]} disabled={reserved} onClick={() => open("edit")}>
      {t.edit}
    </Button>
  );
  return (
    <>
      <Card title={t.tabs.settings} actions={edit} padded>
        <Facts
          facts={[
            [t.delivery, settings.enabled ? t.enabled : t.states.paused],
            [
              t.model,
              <>
                {t.models[settings.model]} <span class="muted">· {t.modelHints[settings.model]}</span>
              </>,
            ],
            broadcasts && [t.instanceExpiry, <code>{settings.instanceExpiry}</code>],
            [t.order, settings.ordered ? t.inOrder : t.anyOrder],
            [t.retries, t.retriesText(settings.retries)],
            [t.remotingClients, settings.allowRemotingBroadcast ? t.mayKeepOffsets : t.mayNotKeepOffsets],
            [t.attributes, <Attributes attributes={settings.attributes} />],
          ]}
        />
      </Card>
      {!broadcasts && <Lanes group={group} />}
      <Card padded>
        <div class="row wrap">
          <p class="muted grow">{group.paused ? t.resumeHint : t.pauseHint}</p>
          <Command bare text={enableCommand(group.name, group.paused)} />
        </div>
        <div class="row wrap">
          <p class="muted grow">{t.deleteHint}</p>
          <Button icon={Trash2} needs={["Delete", resource]} disabled={reserved} onClick={() => open("delete")}>
            {t.delete}
          </Button>
        </div>
      </Card>
    </>
  );
}
