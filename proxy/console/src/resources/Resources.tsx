// The list, the details and the dialogs that buses, connections, API destinations, webhook sources, archives and replays share.

import { type LucideIcon, Plus } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { isTaken } from "../editor/current";
import { DraftForm, useDraft } from "../editor/draft";
import { exact, exactAt } from "../editor/exact";
import { Choice, literally, Text } from "../editor/inputs";
import { firstInvalid, items, type JsonObject, type Mistake, stringify, textOf } from "../editor/json";
import { useBuses, VISIBLE } from "../editor/suggestions";
import { t as shared } from "../editor/texts";
import {
  ActionDialog,
  ApiError,
  Button,
  type Column,
  Dialog,
  Empty,
  ErrorNote,
  type Fact,
  Facts,
  format,
  hrefWith,
  ListCard,
  Panel,
  type Permission,
  pageOf,
  param,
  Split,
  setParams,
  toast,
  usePagedList,
  useParam,
  useQuery,
  versionOf,
} from "../kit";
import { BusFilter, ofBuses } from "../rules/List";
import { mistakeOf } from "../rules/model";
import { t } from "../rules/texts";
import { reportText } from "../texts/reports";
import type { ListName } from "./links";

export type Item = JsonObject & { name: string };

export interface Resource {
  /** The name of the list in routes, responses and manifests. */
  list: ListName;
  icon: LucideIcon;
  isOnBus?: boolean;
  /** It is called on each rendering, so it can use hooks. */
  columns: () => Column<Item>[];
  facts: (item: Item) => (Fact | false | undefined)[];
  initial: () => JsonObject;
  Form: (props: { isSaved: boolean }) => ComponentChildren;
  needs: (action: "Create" | "Update" | "Delete", item: JsonObject) => Permission;
  /** A command must not contain the secrets that the user has typed. */
  saveCommand: (item: JsonObject) => string;
  deleteCommand: (item: Item) => string;
  example: string;
  /** Whether a saved item cannot be changed. */
  isFixed?: boolean;
  /** The kind under which other definitions use an item. */
  usedAs?: string;
  /** Whether the side panel lists these definitions too. */
  showsUsers?: boolean;
  /** Says which data saving an item drops, or deleting it. */
  loss?: (method: "PUT" | "DELETE", item: JsonObject, signal: AbortSignal) => Promise<string>;
  /** Further buttons of the side panel. */
  Actions?: (props: { item: Item }) => ComponentChildren;
}

/** The route of one item, and the values for its parameters. */
export function routeOf({ list, isOnBus }: Pick<Resource, "list" | "isOnBus">, item: JsonObject) {
  const path = { bus: textOf(item.bus), name: textOf(item.name) };
  return { route: isOnBus ? `/v1/buses/{bus}/${list}/{name}` : `/v1/${list}/{name}`, path };
}

export function NewResource({ resource, primary }: { resource: Resource; primary?: boolean }) {
  return (
    <Button
      kind={primary ? "primary" : undefined}
      icon={Plus}
      needs={resource.needs("Create", {})}
      onClick={() => setParams({ create: true })}
    >
      {t.resources[resource.list].create}
    </Button>
  );
}

export function Resources({ resource }: { resource: Resource }) {
  const { list: name, isOnBus, Actions } = resource;
  const [bus, setBus] = useParam("bus");
  const list = usePagedList([name, bus], async (parameters, signal) => {
    const all = isOnBus
      ? await ofBuses<Item>(name, bus, signal)
      : (await exactAt<Record<string, Item[]>>("GET", `/v1/${name}`, { ...VISIBLE, signal }))[name];
    return { ...pageOf(all ?? [], parameters, { name: (item) => item.name }), all };
  });
  const [dialog, setDialog] = useState<{ kind: "edit" | "delete"; item: Item }>();
  const keyOf = (item: JsonObject) => (isOnBus ? `${item.bus}/${item.name}` : textOf(item.name));
  const item = list.data?.all?.find((one) => keyOf(one) === param("name"));
  const footer = item && (
    <>
      {Actions && <Actions item={item} />}
      <span class="end" />
      <Button compact needs={resource.needs("Delete", item)} onClick={() => setDialog({ kind: "delete", item })}>
        {shared.delete}
      </Button>
      {!resource.isFixed && (
        <Button compact needs={resource.needs("Update", item)} onClick={() => setDialog({ kind: "edit", item })}>
          {shared.edit}
        </Button>
      )}
    </>
  );
  const panel = item && (
    <Panel title={item.name} onClose={() => setParams({ name: null })} footer={footer}>
      <section>
        <Facts
          facts={[
            ...resource.facts(item),
            !!resource.showsUsers && [t.users, <Users key={item.name} resource={resource} item={item} />],
          ]}
        />
      </section>
    </Panel>
  );
  const columns: (Column<Item> | undefined | false)[] = [
    { title: shared.name, sort: "name", cell: (one) => <span translate={false}>{one.name}</span> },
    isOnBus && { title: t.bus, class: "mono muted", cell: (one) => textOf(one.bus) },
    ...resource.columns(),
  ];
  const select = (saved: JsonObject) => setParams({ name: keyOf(saved) });
  const close = () => {
    setDialog(undefined);
    setParams({ create: null, rule: null, type: null, archive: null });
  };
  return (
    <Split panel={panel}>
      <ListCard
        list={list}
        label={t.resources[name].title}
        columns={columns}
        rowKey={keyOf}
        rowHref={(one) => hrefWith({ name: keyOf(one) })}
        current={param("name")}
        tools={isOnBus && <BusFilter bus={bus} onChange={setBus} />}
        empty={
          <Empty icon={resource.icon} action={<NewResource resource={resource} />} command={resource.example}>
            {t.resources[name].empty}
          </Empty>
        }
      />
      {param("create") && <SaveDialog resource={resource} onSaved={select} onClose={close} />}
      {dialog && <StoredDialog resource={resource} {...dialog} onSaved={select} onClose={close} />}
    </Split>
  );
}

/** Edits or deletes an item. It reads the item again, because a list has no versions. */
function StoredDialog({
  kind,
  item,
  ...props
}: {
  resource: Resource;
  kind: "edit" | "delete";
  item: Item;
  onSaved: (item: JsonObject) => void;
  onClose: () => void;
}) {
  const { route, path } = routeOf(props.resource, item);
  const query = useQuery(path, (signal) => exactAt<Item>("GET", route, { path, signal }), { refreshMs: 0 });
  // A user may have the permission to list and to change an item, but not to read it.
  const stored = query.error instanceof ApiError && query.error.status === 403 ? item : query.data;
  if (stored)
    return kind === "edit" ? <SaveDialog {...props} saved={stored} /> : <DeleteDialog {...props} item={stored} />;
  if (!query.error) return null;
  return (
    <Dialog title={item.name} onClose={props.onClose}>
      <ErrorNote error={query.error} retry={query.reload} />
    </Dialog>
  );
}

/** The names of the definitions that use an item, and whether there are further or hidden ones. */
async function usersOf({ usedAs }: Resource, { name }: Item, signal: AbortSignal) {
  const json = { delete: [{ kind: usedAs ?? "", name }] };
  const [found] = (await exact("POST", "/v1/dependents", { json, signal })).inUse;
  return { names: found?.dependents.map((user) => user.name) ?? [], more: found?.more ?? false };
}

function Users({ resource, item }: { resource: Resource; item: Item }) {
  const { data, error } = useQuery(item.name, (signal) => usersOf(resource, item, signal), { refreshMs: 30_000 });
  if (!data) return error ? <ErrorNote error={error} /> : format.UNKNOWN;
  if (!data.names.length) return <span class="muted">{data.more ? t.usedByHidden : t.unused}</span>;
  return <span translate={false}>{[...data.names, ...(data.more ? ["…"] : [])].join(", ")}</span>;
}

export function SaveDialog(props: {
  resource: Resource;
  saved?: Item;
  onSaved: (item: JsonObject) => void;
  onClose: () => void;
}) {
  const { resource, saved } = props;
  const { loss } = resource;
  const [initial] = useState(() => {
    const { createdMs: _, modifiedMs: __, path: ___, ...rest } = saved ?? resource.initial();
    return resource.isOnBus ? { bus: param("bus") || "default", ...rest } : rest;
  });
  const draft = useDraft(initial);
  const [refused, setRefused] = useState<{ of: JsonObject; mistake?: Mistake }>();
  const { route, path } = routeOf(resource, draft.root);
  const save = async () => {
    let mistake = firstInvalid(draft.root);
    if (!/^(?!\.)[\w.-]{1,64}$/.test(path.name) && !saved) mistake = { field: "name", reason: t.badName };
    try {
      if (mistake) throw new ApiError(`${mistake.field}: ${mistake.reason}`, 400);
      return await exactAt<JsonObject>("PUT", route, { path, json: draft.root, isNew: !saved });
    } catch (error) {
      const taken = { field: "name", reason: t.nameInUse(path.name) };
      setRefused({ of: draft.root, mistake: isTaken(error) ? taken : mistakeOf(error) });
      throw error;
    }
  };
  const done = (item: JsonObject) => {
    toast(t.saved(path.name));
    for (const warning of items(item.warnings)) toast(reportText(textOf(warning)), { tone: "warn" });
    props.onSaved(item);
  };
  return (
    <ActionDialog
      title={saved ? t.editTitle(saved.name) : t.resources[resource.list].create}
      action={saved ? shared.save : resource.list === "replays" ? t.startReplay : shared.create}
      needs={resource.needs(saved ? "Update" : "Create", draft.root)}
      dryRun={
        saved &&
        loss && {
          key: stringify(draft.root),
          load: (signal) => loss("PUT", draft.root, signal),
          show: (text: string) => text,
        }
      }
      basis={versionOf(saved)}
      run={save}
      command={resource.saveCommand({ name: "NAME", ...draft.root })}
      onDone={done}
      onClose={props.onClose}
    >
      <DraftForm draft={draft} mistake={refused?.of === draft.root ? refused.mistake : undefined} strict>
        {!saved && (
          <div class="fields">
            <Text name="name" label={shared.name} />
            {resource.isOnBus && <BusChoice />}
          </div>
        )}
        <resource.Form isSaved={Boolean(saved)} />
      </DraftForm>
    </ActionDialog>
  );
}

export function BusChoice() {
  return <Choice name="bus" label={t.bus} options={literally(...useBuses())} always />;
}

function DeleteDialog({ resource, item, onClose }: { resource: Resource; item: Item; onClose: () => void }) {
  const { route, path } = routeOf(resource, item);
  const { usedAs, loss } = resource;
  const show = ({ names, more }: { names: string[]; more: boolean }) => {
    if (!names.length) return more ? t.usedByHidden : t.unused;
    return t.usedBy([...names, ...(more ? ["…"] : [])].join(", "));
  };
  const load = async (signal: AbortSignal) =>
    loss ? await loss("DELETE", item, signal) : show(await usersOf(resource, item, signal));
  return (
    <ActionDialog
      title={t.deleteTitle(item.name)}
      action={shared.delete}
      confirmName={item.name}
      dryRun={usedAs || loss ? { key: path, load, show: (text: string) => text } : undefined}
      basis={versionOf(item)}
      run={() => exactAt("DELETE", route, { path })}
      command={resource.deleteCommand(item)}
      onDone={() => toast(t.deleted(item.name))}
      onClose={onClose}
    >
      <p>{t.resources[resource.list].deleteNote}</p>
    </ActionDialog>
  );
}
