// One topic: its heading, actions and tabs.
import { Database, Eraser, Inbox, Layers, Pencil, Send, Trash2, Upload, Workflow } from "lucide-preact";
import { useState } from "preact/hooks";
import { type Entry, findEntry } from "../catalog/find";
import { teamHref } from "../catalog/links";
import { onlyViews } from "../frame/session";
import { Limited, LoadedTab } from "../groups/cells";
import {
  ApiError,
  Badge,
  Button,
  Card,
  common,
  Empty,
  ErrorNote,
  ferromq,
  format,
  href,
  Menu,
  MissingBrokers,
  Page,
  type Query,
  type Schema,
  session,
  shownName,
  storedName,
  Tabs,
  useGet,
  useQuery,
} from "../kit";
import { chooseFile } from "../messages/files";
import { ImportDialog } from "../messages/ImportDialog";
import { MessageBrowser } from "../messages/MessageBrowser";
import { LITE_TOPIC, PRIORITY } from "../messages/message";
import { SendDialog } from "../messages/SendDialog";
import { resourceHref } from "../resources/links";
import { sqlHref } from "../sql/link";
import { DeleteTopic } from "./DeleteTopic";
import { sizeText } from "./figures";
import { PurgeTopic } from "./PurgeTopic";
import { RetentionDialog, retentionSummary, UnappliedNotice } from "./retention";
import { TopicDialog } from "./TopicDialog";
import { Marks } from "./TopicList";
import { Groups, LiteTopics, Queues, readersOf, Settings, Traffic } from "./tabs";
import { t } from "./texts";

const TABS = [
  "messages",
  "about",
  "groups",
  "queues",
  "lite-topics",
  "traffic",
  "schemas",
  "graph",
  "settings",
] as const;
/** These tabs also work for a topic that is only declared, and for a user who may read only its bus. */
const CATALOG_TABS: readonly string[] = ["about", "schemas", "graph"];

/** The flags that a message of each type needs. */
const PUB_FLAGS: Record<string, Record<string, string>> = {
  fifo: { "order-by": "customer-1" },
  delay: { delay: "10s" },
  lite: { property: `${LITE_TOPIC}=session-1` },
  priority: { property: `${PRIORITY}=1` },
};

export function TopicPage(props: { name: string; tab: string }) {
  const query = useGet("/v1/topics/{topic}", { path: { topic: props.name } });
  const name = query.data?.name ?? storedName(props.name);
  const shown = shownName(name);
  const [dialog, setDialog] = useState<"send" | "edit" | "retention" | "create" | "purge" | "delete" | File>();
  const [revision, setRevision] = useState(0);
  const tab = TABS.find((it) => it === props.tab) ?? "messages";
  const topic = query.data;
  const inCatalog = CATALOG_TABS.includes(tab);
  const entry = useQuery(name, (signal) => findEntry(name, signal), { refreshMs: inCatalog ? 5000 : 60_000 });
  const resource = `Topic:${name}`;
  const parent = { label: common.pages.topics, href: href(["topics"]) };
  const close = () => setDialog(undefined);
  const sent = () => setRevision((count) => count + 1);
  if (query.error instanceof ApiError && query.error.status === 404) {
    const create = (
      <Button needs={["Create", resource]} onClick={() => setDialog("create")}>
        {t.create}
      </Button>
    );
    return (
      <Page title={shown} parent={parent}>
        <Card>
          <Empty icon={Layers} action={create} command={ferromq("topic create", [name])}>
            {t.noSuchTopic(shown)}
          </Empty>
        </Card>
        {entry.data?.row && <LazyCatalogTab topic={name} tab="about" entry={entry} />}
        {dialog === "create" && <TopicDialog name={shown} onClose={close} />}
      </Page>
    );
  }
  const reserved = topic?.system && !/^%(DLQ|RETRY)%/.test(name) && t.reserved;
  const closed = (topic?.access === "read" || topic?.access === "none") && t.notWritable;
  const send = (kind?: "primary") => (
    <Button kind={kind} icon={Send} needs={["Pub", resource]} disabled={closed} onClick={() => setDialog("send")}>
      {t.send}
    </Button>
  );
  const features = session.value?.features;
  const actions = (
    <>
      <Button icon={Database} href={sqlHref("topic", name)}>
        {common.queryWithSql}
      </Button>
      <Button icon={Upload} needs={["Pub", resource]} disabled={closed} onClick={() => chooseFile(setDialog)}>
        {t.import}
      </Button>
      {send("primary")}
      <Menu
        items={[
          features?.flows && { label: t.createFlow, icon: Workflow, href: href(["flows", "new"], { topic: shown }) },
          {
            label: t.edit,
            icon: Pencil,
            needs: ["Update", resource],
            disabled: reserved || !topic,
            onClick: () => setDialog("edit"),
          },
          {
            label: t.purge,
            icon: Eraser,
            needs: ["Delete", resource],
            disabled: reserved,
            onClick: () => setDialog("purge"),
          },
          {
            label: t.delete,
            icon: Trash2,
            needs: ["Delete", resource],
            disabled: reserved,
            onClick: () => setDialog("delete"),
          },
        ]}
      />
    </>
  );
  const badges = topic && (
    <>
      {topic.kind !== "normal" && <Badge>{t.kinds[topic.kind]}</Badge>}
      <Marks topic={{ ...topic, stuckGroups: 0, unused: false }} />
    </>
  );
  const pubFlags = { ...PUB_FLAGS[topic?.kind ?? "normal"], key: topic?.compacted ? "key-1" : null };
  const empty = (
    <Empty icon={Inbox} action={send()} command={ferromq("pub", [name, "hello"], pubFlags)}>
      {topic?.lastDelayedMs
        ? t.noDueMessages
        : topic?.messages === 0 && topic.queueList.some(({ end }) => end > 0)
          ? t.noMoreMessages
          : t.noMessages}
    </Empty>
  );
  return (
    <Page
      title={shown}
      parent={parent}
      badges={badges}
      note={<Summary topic={topic} entry={entry.data} />}
      actions={actions}
    >
      <TopicTabs name={name} topic={topic} current={tab} />
      {topic && !reserved && <UnappliedNotice topic={topic} onReview={() => setDialog("retention")} />}
      {tab === "messages" ? (
        <>
          {topic && <ErrorNote error={query.error} retry={query.reload} />}
          <MessageBrowser
            topic={name}
            compacted={topic?.compacted}
            lastStoredMs={topic?.lastStoredMs}
            revision={revision}
            empty={empty}
          />
        </>
      ) : inCatalog ? (
        <LazyCatalogTab topic={name} tab={tab} entry={entry} />
      ) : (
        <LoadedTab query={query}>
          {(topic) => (
            <>
              <MissingBrokers missing={topic.missing} />
              <Limited brokers={topic.limited} />
              {tab === "groups" && <Groups topic={topic} />}
              {tab === "queues" && <Queues topic={topic} />}
              {tab === "lite-topics" && <LiteTopics topic={name} />}
              {tab === "traffic" && <Traffic topic={topic} />}
              {tab === "settings" && <Settings topic={topic} reserved={reserved} open={setDialog} />}
            </>
          )}
        </LoadedTab>
      )}
      {dialog === "send" && <SendDialog topic={name} onClose={close} onSent={sent} />}
      {dialog === "edit" && topic && <TopicDialog name={shown} topic={topic} onClose={close} />}
      {dialog === "retention" && topic && (
        <RetentionDialog name={shown} title={t.retentionOf(shown)} topic={topic} onClose={close} />
      )}
      {dialog === "purge" && <PurgeTopic name={shown} onDone={sent} onClose={close} />}
      {dialog === "delete" && <DeleteTopic name={shown} onClose={close} />}
      {dialog instanceof File && <ImportDialog topic={shown} file={dialog} onClose={close} onSent={sent} />}
    </Page>
  );
}

function LazyCatalogTab(props: { topic: string; tab: string; entry: Query<Entry> }) {
  const code = useQuery("code", () => import("./CatalogTab"), { refreshMs: 0 });
  return <LoadedTab query={code}>{({ default: Tab }) => <Tab {...props} />}</LoadedTab>;
}

function Summary({ topic, entry }: { topic?: Schema<"TopicDetail">; entry?: Entry }) {
  const { messages, rate, delayedRate } = topic ?? {};
  const [bus, owner] = [entry?.channel.match(/^bus:(.*)/)?.[1], entry?.row?.declaration?.owner];
  const link = (label: string, to: string, text: string) => (
    <>
      {label}{" "}
      <a class="link" href={to} translate={false}>
        {text}
      </a>
    </>
  );
  const parts = [
    messages != null && (topic?.compacted ? t.storesWithReplaced : t.stores)(messages),
    topic?.bytes && sizeText(topic),
    rate != null &&
      (delayedRate
        ? t.receivesDelayed(format.compact(delayedRate), format.compact(rate))
        : t.receives(format.compact(rate))),
    topic && retentionSummary(topic),
    bus && link(t.ofBus, resourceHref("buses", { name: bus }), bus),
    owner && link(t.ownedBy, teamHref(owner), owner),
  ].filter(Boolean);
  return <>{parts.length ? parts.flatMap((part, at) => (at ? [" · ", part] : [part])) : "\u00a0"}</>;
}

function TopicTabs(props: { name: string; topic: Schema<"TopicDetail"> | undefined; current: string }) {
  const { name, topic } = props;
  const stuck = topic?.stuckGroups ?? 0;
  const badges: Record<string, string | undefined> = {
    groups: stuck > 0 ? t.stuck(stuck) : topic && format.count(readersOf(topic).length),
    queues: topic && format.count(topic.queueList.length),
  };
  const hidden: Record<string, boolean> = {
    "lite-topics": topic?.kind !== "lite",
    schemas: !session.value?.features.events,
  };
  const tabs = TABS.filter((id) => !hidden[id]).map((id) => ({
    id,
    label: id === "queues" && topic?.kafkaSettings ? t.partitions : t.tabs[id],
    href: href(id === "messages" && !onlyViews(`Topic:${name}`) ? ["topics", name] : ["topics", name, id]),
    badge: badges[id],
    tone: id === "groups" && stuck > 0 ? ("bad" as const) : undefined,
  }));
  return <Tabs tabs={tabs} current={props.current} />;
}
