// Lists, adds, changes and deletes the lanes of a group.
import { Pencil, Plus, Trash2 } from "lucide-preact";
import { useState } from "preact/hooks";
import {
  ActionDialog,
  Button,
  Card,
  Empty,
  Field,
  ferromq,
  format,
  get,
  Menu,
  NumberInput,
  put,
  type Schema,
  Segments,
  Table,
  TextArea,
  TextInput,
  toast,
  versionOf,
} from "../kit";
import { useHazards } from "../topics/hazards";
import { count, Name } from "./cells";
import { t } from "./texts";

type Group = Schema<"GroupDetail">;
type Lane = Schema<"Lane">;
type DialogProps = { group: Group; lane: Lane; onClose: () => void };

const MAIN = "main";
const NEW_LANE: Lane = { name: "", share: 5 };
const KINDS = ["share", "filter"] as const;

export function Lanes({ group }: { group: Group }) {
  const [dialog, setDialog] = useState<{ lane: Lane; deletes?: boolean }>();
  const { lanes } = group.settings;
  const main: Lane = { name: MAIN, share: lanes.reduce((rest, lane) => rest - (lane.share ?? 0), 100) };
  const update = { needs: ["Update", `Group:${group.name}`], disabled: group.system && t.reserved } as const;
  const add = (
    <Button {...update} compact icon={Plus} onClick={() => setDialog({ lane: NEW_LANE })}>
      {t.addLane}
    </Button>
  );
  const menu = (lane: Lane) => (
    <Menu
      label={t.laneActions(lane.name)}
      items={[
        { ...update, label: t.editLane, icon: Pencil, onClick: () => setDialog({ lane }) },
        { ...update, label: t.deleteLane, icon: Trash2, onClick: () => setDialog({ lane, deletes: true }) },
      ]}
    />
  );
  const OpenDialog = dialog?.deletes ? DeleteLane : LaneDialog;
  return (
    <>
      <Card title={t.lanes} actions={add}>
        {lanes.length === 0 ? (
          <Empty>{t.noLanes}</Empty>
        ) : (
          <Table<Lane>
            label={t.lanes}
            rows={[...lanes, main]}
            rowKey={(lane) => lane.name}
            columns={[
              { title: t.lane, cell: (lane) => <Name>{lane.name}</Name> },
              {
                title: t.laneMessages,
                class: "fill lines",
                cell: ({ share, filter }) => (share == null ? <code>{filter}</code> : t.shareOfKeys(share)),
              },
              { title: t.users, class: "topics", optional: true, cell: (lane) => patterns(lane.users) },
              { title: t.clientIds, class: "topics", optional: true, cell: (lane) => patterns(lane.clients) },
              {
                title: t.members,
                number: true,
                cell: (lane) => count(group.memberList.filter((member) => member.lane === lane.name).length),
              },
              { title: "", cell: (lane) => lane !== main && menu(lane) },
            ]}
          />
        )}
      </Card>
      {dialog && <OpenDialog group={group} lane={dialog.lane} onClose={() => setDialog(undefined)} />}
    </>
  );
}

const patterns = (all: string[] = []) =>
  all.length > 0 ? <code>{all.join(", ")}</code> : <span class="muted">{format.UNKNOWN}</span>;

const linesOf = (text: string) =>
  text
    .split("\n")
    .map((line) => line.trim())
    .filter(Boolean);

function LaneDialog({ group, lane: before, onClose }: DialogProps) {
  const editing = before !== NEW_LANE;
  const [typed, setTyped] = useState(before.name);
  const [kind, setKind] = useState<(typeof KINDS)[number]>(before.filter == null ? "share" : "filter");
  const [share, setShare] = useState(before.share ?? undefined);
  const [filter, setFilter] = useState(before.filter ?? "");
  const [users, setUsers] = useState(before.users?.join("\n") ?? "");
  const [clients, setClients] = useState(before.clients?.join("\n") ?? "");

  const name = typed.trim();
  const selection = kind === "share" ? { share } : { filter: filter.trim() || undefined };
  const lane = { name, ...selection, users: linesOf(users), clients: linesOf(clients) };
  const problem = !editing && group.settings.lanes.some((other) => other.name === name) && t.laneExists;
  const isComplete = name && (selection.share ?? selection.filter) !== undefined && `${users}${clients}`.trim();
  const flags = { ...selection, "for-user": lane.users, "for-client": lane.clients };
  const hazards = useHazards(lane);
  return (
    <ActionDialog
      title={editing ? t.editLaneTitle(name) : t.addLane}
      action={t.save}
      command={ferromq("group lane update", [group.name, name || "NAME"], flags)}
      danger={hazards.force}
      basis={versionOf(group)}
      dryRun={{
        key: isComplete && !problem ? lane : null,
        load: async (signal) => ({ plan: await saveLane(group.name, name, lane, { dryRun: true }, signal) }),
        show: (preview) => (
          <div class="field">
            <p>{t.changesOn(format.list(preview.plan.brokers))}</p>
            {hazards.show(preview)}
          </div>
        ),
        refuses: hazards.refuses,
      }}
      run={() => saveLane(group.name, name, lane, { force: hazards.force })}
      onDone={() => toast(t.laneSaved(name))}
      onClose={onClose}
    >
      {!editing && (
        <Field label={t.name} error={problem}>
          <TextInput mono required placeholder="canary" value={typed} onChange={setTyped} />
        </Field>
      )}
      <Segments
        label={t.laneMessages}
        options={KINDS.map((id) => [id, t.laneKinds[id]])}
        value={kind}
        onChange={setKind}
      />
      {kind === "share" ? (
        <Field label={t.share} hint={t.shareHint}>
          <NumberInput required min={0} max={100} value={share} onChange={setShare} />
        </Field>
      ) : (
        <Field label={t.filter} hint={t.laneFilterHint}>
          <TextInput mono required placeholder="region = 'eu'" value={filter} onChange={setFilter} />
        </Field>
      )}
      <div class="field">
        <div class="fields">
          <Field label={t.users}>
            <TextArea mono rows={2} value={users} onChange={setUsers} />
          </Field>
          <Field label={t.clientIds}>
            <TextArea mono rows={2} value={clients} onChange={setClients} />
          </Field>
        </div>
        <p class="muted small">{t.patternsHint}</p>
      </div>
    </ActionDialog>
  );
}

function DeleteLane({ group, lane: { name }, onClose }: DialogProps) {
  return (
    <ActionDialog
      title={t.deleteLaneTitle(name)}
      action={t.deleteAction}
      command={ferromq("group lane delete", [group.name, name])}
      danger
      dryRun={{
        key: name,
        load: (signal) => saveLane(group.name, name, undefined, { dryRun: true }, signal),
        show: () => t.deleteLaneEffect,
      }}
      run={() => saveLane(group.name, name, undefined, {})}
      onDone={() => toast(t.laneDeleted(name))}
      onClose={onClose}
    />
  );
}

/** Adds, replaces or deletes one lane. The API takes all lanes, and those of the page can be outdated. */
async function saveLane(
  group: string,
  name: string,
  lane: Lane | undefined,
  query: { dryRun?: boolean; force?: boolean },
  signal?: AbortSignal,
) {
  const path = { group };
  const { lanes } = (await get("/v1/groups/{group}", { path, signal })).settings;
  const at = lanes.findIndex((other) => other.name === name);
  const body = { lanes: lanes.toSpliced(at < 0 ? lanes.length : at, 1, ...(lane ? [lane] : [])) };
  return put("/v1/groups/{group}", { path, query, body, signal });
}
