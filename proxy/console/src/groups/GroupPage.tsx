// One consumer group: its heading, actions and tabs, and the message that is open beside them.
import { History, Hourglass, Inbox, Pause, Pencil, Play, Trash2, Users } from "lucide-preact";
import { useState } from "preact/hooks";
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
  Notice,
  Page,
  param,
  post,
  type Schema,
  Split,
  setParams,
  shownName,
  storedName,
  Tabs,
  toast,
  useAction,
  useGet,
} from "../kit";
import { MessagePanel } from "../messages/MessagePanel";
import { DeadLetterRetention } from "../topics/retention";
import { Limited, LoadedTab } from "./cells";
import { State } from "./columns";
import { DeleteGroup } from "./DeleteGroup";
import { GroupDialog } from "./GroupDialog";
import { Overview } from "./Overview";
import { groupLabel, ownerOf } from "./owner";
import { ResetDialog, UndoNotice } from "./ResetDialog";
import { enableCommand } from "./settings";
import { InFlight, Instances, Members, Queues, Settings } from "./tabs";
import { t } from "./texts";

const TABS = ["overview", "queues", "members", "instances", "in-flight", "settings"] as const;

const tabsOf = (group: Schema<"GroupDetail"> | undefined) =>
  TABS.filter((id) => id !== "instances" || group?.settings.model === "broadcasting");

export function GroupPage(props: { name: string; tab: string }) {
  const path = { group: props.name };
  const query = useGet("/v1/groups/{group}", { path });
  const name = query.data?.name ?? storedName(props.name);
  const shown = shownName(name);
  const [dialog, setDialog] = useState<"reset" | "edit" | "retention" | "create" | "delete">();
  const pause = useAction(async (paused: boolean) => {
    await post(paused ? "/v1/groups/{group}/pause" : "/v1/groups/{group}/resume", { path });
    toast(paused ? t.pausedNow(shown) : t.resumed(shown));
  });
  const group = query.data;
  const tab = (group ? tabsOf(group) : TABS).find((it) => it === props.tab) ?? "overview";
  const resource = `Group:${name}`;
  const parent = { label: common.pages.groups, href: href(["groups"]) };
  const close = () => setDialog(undefined);
  if (query.error instanceof ApiError && query.error.status === 404) {
    const create = (
      <Button needs={["Create", resource]} onClick={() => setDialog("create")}>
        {t.create}
      </Button>
    );
    return (
      <Page title={shown} parent={parent}>
        <Card>
          <Empty icon={Users} action={create} command={ferromq("group create", [name])}>
            {t.noSuchGroup(shown)}
          </Empty>
        </Card>
        {dialog === "create" && <GroupDialog name={shown} onClose={close} />}
      </Page>
    );
  }
  const fixed = !group || (group.system && t.reserved);
  const update = { needs: ["Update", resource], disabled: fixed } as const;
  const actions = (
    <>
      <span title={enableCommand(name, group?.paused ?? false)}>
        <Button
          {...update}
          kind={group?.paused ? "primary" : undefined}
          icon={group?.paused ? Play : Pause}
          busy={pause.busy}
          onClick={() => pause.run(!group?.paused)}
        >
          {group?.paused ? t.resume : t.pause}
        </Button>
      </span>
      <Button {...update} icon={History} onClick={() => setDialog("reset")}>
        {t.reset}
      </Button>
      <Menu
        items={[
          { label: t.deadLetters, icon: Inbox, href: href(["dead-letters"], { kind: "group", name }) },
          {
            label: t.deadRetention,
            icon: Hourglass,
            needs: ["Update", `Topic:%DLQ%${name}`],
            disabled: fixed,
            onClick: () => setDialog("retention"),
          },
          { ...update, label: t.edit, icon: Pencil, onClick: () => setDialog("edit") },
          {
            label: t.delete,
            icon: Trash2,
            needs: ["Delete", resource],
            disabled: fixed,
            onClick: () => setDialog("delete"),
          },
        ]}
      />
    </>
  );
  const badges = group && (
    <>
      <State group={name} of={group} badge />
      {group.kafkaType && <Badge>{t.kafkaTypes[group.kafkaType]}</Badge>}
      {group.settings.model === "broadcasting" && <Badge>{t.models.broadcasting}</Badge>}
      {group.ordered && <Badge>{t.ordered}</Badge>}
      {group.system && <Badge>{t.system}</Badge>}
    </>
  );
  const owner = ownerOf(name);
  const [topic, message] = [param("topic"), param("message")];
  const panel = topic && message && (
    <MessagePanel topic={topic} id={message} onClose={() => setParams({ topic: null, message: null })} />
  );
  return (
    <Page title={shown} parent={parent} badges={badges} note={group ? summary(group) : "\u00a0"} actions={actions}>
      <GroupTabs name={name} group={group} current={tab} />
      <ErrorNote error={pause.error} />
      {owner && (
        <Notice
          action={
            <Button compact href={owner.href}>
              {t.openOwner}
            </Button>
          }
        >
          {t.ownedBy(groupLabel(name))}
        </Notice>
      )}
      <UndoNotice group={name} />
      <Split panel={panel}>
        <LoadedTab query={query}>
          {(group) => (
            <>
              <MissingBrokers missing={group.missing} />
              <Limited brokers={group.limited} />
              {tab === "overview" && <Overview group={group} />}
              {tab === "queues" && <Queues group={group} />}
              {tab === "members" && <Members group={group} />}
              {tab === "instances" && <Instances group={name} />}
              {tab === "in-flight" && <InFlight group={name} />}
              {tab === "settings" && <Settings group={group} open={setDialog} />}
            </>
          )}
        </LoadedTab>
      </Split>
      {dialog === "reset" && group && <ResetDialog group={group} onClose={close} />}
      {dialog === "edit" && group && <GroupDialog name={shown} group={group} onClose={close} />}
      {dialog === "retention" && <DeadLetterRetention group={name} onClose={close} />}
      {dialog === "delete" && <DeleteGroup name={name} onClose={close} />}
    </Page>
  );
}

function summary({ subscriptions, members, lastConsumedMs }: Schema<"GroupDetail">): string {
  const topics = subscriptions.filter((it) => !it.retry).map((it) => shownName(it.topic));
  const parts = [
    topics.length > 3
      ? t.consumesMany(topics.length)
      : topics.length > 0
        ? t.consumes(format.list(topics))
        : t.consumesNone,
    members != null && t.memberCount(members),
    lastConsumedMs != null && t.lastAdvanced(format.relative(lastConsumedMs)),
  ];
  return parts.filter(Boolean).join(" · ");
}

function GroupTabs(props: { name: string; group: Schema<"GroupDetail"> | undefined; current: string }) {
  const { name, group } = props;
  const stuck = group?.stuckQueues ?? 0;
  const badges: Record<string, string | undefined> = {
    queues: stuck > 0 ? t.stuck(stuck) : group && format.count(group.queueList.length),
    members: group && format.count(group.memberList.length),
    "in-flight": group?.inFlight ? format.count(group.inFlight) : undefined,
  };
  const tabs = tabsOf(group).map((id) => ({
    id,
    label: t.tabs[id],
    href: href(id === "overview" ? ["groups", name] : ["groups", name, id]),
    badge: badges[id],
    tone: id === "queues" && stuck > 0 ? ("bad" as const) : undefined,
  }));
  return <Tabs tabs={tabs} current={props.current} />;
}
