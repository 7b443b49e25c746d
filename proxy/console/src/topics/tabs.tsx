// The tabs of a topic other than its messages.
import { Layers, Pencil, Trash2, Users } from "lucide-preact";
import { Attributes, count, Name, sdk } from "../groups/cells";
import { groupColumns } from "../groups/columns";
import { LocalList } from "../groups/LocalList";
import { groupHref, groupLabel, isPrivateCopy, ownerOf } from "../groups/owner";
import { receiveCommand } from "../groups/settings";
import {
  Button,
  Card,
  Empty,
  Facts,
  Figures,
  format,
  get,
  HistoryPlot,
  href,
  ListCard,
  Loaded,
  Meter,
  Notice,
  PeriodPicker,
  type Schema,
  shownName,
  Table,
  Time,
  useGet,
  usePagedList,
} from "../kit";
import { LITE_TOPIC } from "../messages/message";
import { termValue } from "../messages/terms";
import { DELIVERY_ATTRIBUTES, deliveryFacts, hasWindow } from "./delivery";
import { sizeText } from "./figures";
import { RetentionFact, timeText } from "./retention";
import { t } from "./texts";

type Props = { topic: Schema<"TopicDetail"> };

/** The groups of a topic, with each flow only once. */
export const readersOf = (topic: Props["topic"]) => topic.groupList.filter((it) => !isPrivateCopy(it.name));

export function Groups({ topic }: Props) {
  return (
    <LocalList
      label={t.groups}
      rows={readersOf(topic)}
      rowKey={(it) => it.name}
      rowHref={(it) => groupHref(it.name)}
      columns={groupColumns({ topic: topic.name })}
      sort="-waitMs"
      keys={{
        name: (it) => groupLabel(it.name),
        members: (it) => it.members,
        lag: (it) => it.lag,
        waitMs: (it) => it.waitMs,
        inFlight: (it) => it.inFlight,
        rateOut: (it) => it.rateOut,
        state: (it) => it.state,
      }}
      empty={
        <Empty
          icon={Users}
          action={<Button href={href(["groups"])}>{t.openGroups}</Button>}
          command={receiveCommand("GROUP", topic.name)}
        >
          {t.noGroups}
        </Empty>
      }
    />
  );
}

export function Queues({ topic }: Props) {
  const total = topic.queueList.reduce((sum, it) => sum + it.messages, 0);
  const share = (messages: number) => (total > 0 ? messages / total : null);
  // A queue with more than twice its even share is marked.
  const hot = (messages: number) => total >= 1000 && messages * topic.queueList.length > total * 2;
  const hasPartitions = topic.kafkaSettings != null;
  return (
    <LocalList
      label={t.queues}
      rows={topic.queueList}
      rowKey={(it) => `${it.broker} ${it.queue}`}
      rowHref={({ broker, queue }) => href(["topics", topic.name], { broker, queue })}
      sort={hasPartitions ? "partition" : "name"}
      keys={{
        name: (it) => `${it.broker} ${it.queue}`,
        partition: (queue) => queue.partition,
        messages: (it) => it.messages,
        last: (it) => it.lastStoredMs,
      }}
      columns={[
        hasPartitions && { title: t.partition, sort: "partition", cell: (queue) => format.count(queue.partition) },
        { title: t.queue, sort: "name", cell: (it) => <Name>{`${it.broker} / ${it.queue}`}</Name> },
        { title: t.firstOffset, number: true, optional: true, cell: (it) => count(it.start) },
        { title: t.nextOffset, number: true, cell: (it) => count(it.end) },
        { title: t.messages, sort: "messages", number: true, cell: (it) => count(it.messages) },
        {
          title: t.share,
          optional: true,
          cell: (it) => <Meter share={share(it.messages)} tone={hot(it.messages) ? "warn" : undefined} />,
        },
        {
          title: t.lastMessage,
          sort: "last",
          number: true,
          class: "muted",
          cell: (it) => <Time relative ms={it.lastStoredMs} />,
        },
      ]}
      empty={<Empty icon={Layers}>{t.noQueues}</Empty>}
    />
  );
}

export function LiteTopics({ topic }: { topic: string }) {
  const list = usePagedList(["lite-topics", topic], (query, signal) =>
    get("/v1/topics/{topic}/lite-topics", { path: { topic }, query, signal }),
  );
  return (
    <ListCard<Schema<"LiteTopic">>
      list={list}
      label={t.tabs["lite-topics"]}
      rowKey={(it) => `${it.broker} ${it.name}`}
      rowHref={(it) => href(["topics", topic], { q: `${LITE_TOPIC}=${termValue(it.name)}` })}
      columns={[
        { title: t.name, cell: (it) => <Name>{it.name}</Name> },
        { title: t.broker, class: "muted", cell: (it) => <Name>{it.broker}</Name> },
        { title: t.messages, number: true, cell: (it) => count(it.messages) },
        { title: t.lastMessage, number: true, class: "muted", cell: (it) => <Time relative ms={it.lastStoredMs} /> },
      ]}
      empty={<Empty icon={Layers}>{t.noLiteTopics}</Empty>}
    />
  );
}

export function Traffic({ topic }: Props) {
  const select = { topic: topic.name };
  const { rate, bytesRate, waitMs } = topic;
  const slowest = waitMs ? readersOf(topic)[0]?.name : undefined;
  return (
    <>
      <Figures
        figures={[
          {
            label: t.messagesIn,
            value: format.rate(rate),
            note: topic.delayedRate ? t.alsoDelayed(format.rate(topic.delayedRate)) : t.lastMinute,
          },
          { label: t.bytesIn, value: format.bytes(bytesRate), note: t.perSecond },
          {
            label: t.averageSize,
            value: format.bytes(rate && bytesRate ? bytesRate / rate : null),
            note: t.asStored,
          },
          {
            label: t.longestWait,
            value: format.duration(waitMs),
            note: slowest ? (ownerOf(slowest) ? groupLabel(slowest) : t.inGroup(shownName(slowest))) : t.noWait,
            href: slowest && groupHref(slowest),
          },
        ]}
      />
      <div class="row wrap">
        <PeriodPicker />
      </div>
      <div class="halves">
        <HistoryPlot
          title={t.throughput}
          note={t.messagesPerSecond}
          select={select}
          height={180}
          series={[
            { metric: "messagesIn", label: t.in },
            { metric: "messagesOut", label: t.out },
          ]}
        />
        <HistoryPlot
          title={t.bandwidth}
          note={t.bytesPerSecond}
          select={select}
          height={180}
          series={[
            { metric: "bytesIn", label: t.in },
            { metric: "bytesOut", label: t.out },
          ]}
        />
        <HistoryPlot
          title={t.lag}
          note={t.ofAllGroups}
          select={select}
          height={180}
          series={[{ metric: "lag", label: t.lag, color: "p4" }]}
        />
        <Producers topic={topic.name} />
      </div>
    </>
  );
}

function Producers({ topic }: { topic: string }) {
  const query = useGet(
    "/v1/topics/{topic}/producers",
    { path: { topic }, query: { sort: "-messages" } },
    { refreshMs: 30_000 },
  );
  return (
    <Card title={t.producers} note={t.ofNewest}>
      <Loaded query={query}>
        {({ items }) => {
          const total = items.reduce((sum, it) => sum + it.messages, 0);
          if (items.length === 0) return <Empty>{t.noProducers}</Empty>;
          return (
            <Table<Schema<"TopicProducer">>
              label={t.producers}
              rows={items}
              rowKey={(it) => `${it.host} ${it.client}`}
              columns={[
                { title: t.address, class: "mono", cell: (it) => it.host },
                {
                  title: t.client,
                  class: "muted fill",
                  cell: (it) => <Name>{[it.group, sdk(it)].filter(Boolean).join(" · ") || format.UNKNOWN}</Name>,
                },
                { title: t.share, number: true, cell: (it) => format.percent(it.messages / total) },
                {
                  title: t.lastMessage,
                  number: true,
                  class: "muted",
                  cell: (it) => <Time relative ms={it.lastStoredMs} />,
                },
              ]}
            />
          );
        }}
      </Loaded>
    </Card>
  );
}

export function Settings(
  props: Props & { reserved: string | false | undefined; open: (dialog: "edit" | "delete") => void },
) {
  const { topic, reserved, open } = props;
  const resource = `Topic:${topic.name}`;
  const { attributes = {} } = topic.brokers[0] ?? {};
  // A topic with a deduplication window is writable on only one broker group.
  const variants = new Set(
    topic.brokers.map(({ broker: _, retention: __, access, ...settings }) =>
      JSON.stringify([settings, hasWindow(attributes) || access]),
    ),
  );
  const edit = (
    <Button compact icon={Pencil} needs={["Update", resource]} disabled={reserved} onClick={() => open("edit")}>
      {t.edit}
    </Button>
  );
  return (
    <>
      {variants.size > 1 && <Notice tone="warn">{t.settingsDiffer}</Notice>}
      <Card title={t.tabs.settings} actions={edit} padded>
        <Facts
          facts={[
            [
              t.kind,
              <>
                {t.kinds[topic.kind]} <span class="muted">· {t.kindHints[topic.kind]}</span>
              </>,
            ],
            [topic.kafkaSettings ? t.partitions : t.queues, format.count(topic.queues)],
            [
              t.size,
              <>
                {sizeText(topic)} <span class="muted">· {topic.bytesEstimated ? t.sizeEstimated : t.asStored}</span>
              </>,
            ],
            [t.access, t.accesses[topic.access]],
            [t.retention, topic.compacted ? t.compactedHint : <RetentionFact topic={topic} />],
            topic.retention != null && [
              t.sizeLimit,
              topic.retention.bytes == null ? t.retentionModes.unlimited : format.bytes(topic.retention.bytes),
            ],
            ...deliveryFacts(attributes),
          ]}
        />
      </Card>
      {topic.kafkaSettings && (
        <Card title={t.kafkaSettings} padded>
          <Facts
            facts={Object.entries(topic.kafkaSettings).map(([key, value]) => [
              <code key="key">{key}</code>,
              <code key="value">{value}</code>,
            ])}
          />
        </Card>
      )}
      <Card title={t.onBrokers}>
        <Table<Schema<"TopicSettings">>
          label={t.onBrokers}
          rows={topic.brokers}
          rowKey={(it) => it.broker}
          rowHref={(it) => href(["brokers", it.broker])}
          columns={[
            { title: t.broker, cell: (it) => <Name>{it.broker}</Name> },
            { title: t.writeQueues, number: true, cell: (it) => format.count(it.writeQueues) },
            { title: t.readQueues, number: true, optional: true, cell: (it) => format.count(it.readQueues) },
            { title: t.access, optional: true, cell: (it) => t.accesses[it.access] },
            topic.retention != null && {
              title: t.retention,
              optional: true,
              cell: ({ retention }) => (retention ? timeText(retention) : format.UNKNOWN),
            },
            {
              title: t.attributes,
              class: "fill lines",
              cell: (it) => <Attributes attributes={it.attributes} without={DELIVERY_ATTRIBUTES} />,
            },
          ]}
        />
      </Card>
      <Card padded>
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
