// Creating, changing and deleting a role.
import { Trash2 } from "lucide-preact";
import { useState } from "preact/hooks";
import {
  ActionDialog,
  ANY_VERSION,
  type Answer,
  Button,
  can,
  common,
  curl,
  del,
  Field,
  ferromq,
  format,
  get,
  Notice,
  put,
  Select,
  TextArea,
  TextInput,
  toast,
} from "../kit";
import { cleaned, Entries, entryText, incomplete, rebased } from "./Entries";
import { t } from "./texts";

export const ROLE = "/v1/roles/{role}";
export type Role = Answer<typeof ROLE>;

const BASES = ["viewer", "reader", "operator", "admin"].map((name) => [name, name] as const);
const NEW: Role = {
  name: "",
  builtIn: false,
  base: "viewer",
  names: [],
  users: [],
  groups: [],
  policies: [],
  differing: [],
};

const items = (text: string, separator: string) =>
  text
    .split(separator)
    .map((item) => item.trim())
    .filter(Boolean);
const without = (all: string[], others: string[]) => all.filter((item) => !others.includes(item));

/** The request has only the edited parts, so it does not undo a change that was made while the dialog was open. */
function changes(old: Role, now: Role) {
  const edited = <Key extends keyof Role>(key: Key) =>
    old === NEW || JSON.stringify(old[key] ?? "") !== JSON.stringify(now[key]) ? now[key] : undefined;
  const members = (of: Role, not: Role) => ({
    users: without(of.users, not.users),
    groups: without(of.groups, not.groups),
  });
  const [grant, revoke] = [members(now, old), members(old, now)];
  // A revocation removes every spelling of an address, so the spellings that stay are granted again.
  const revoked = revoke.users.map((user) => user.toLowerCase());
  grant.users = now.users.filter((user) => grant.users.includes(user) || revoked.includes(user.toLowerCase()));
  return {
    base: edited("base"),
    names: edited("names"),
    policies: edited("policies"),
    grant,
    revoke,
  };
}

function command(role: string, create: boolean, body: ReturnType<typeof changes>): string {
  const { base, names, policies, grant } = body;
  if (base === "" || (create ? policies?.length : policies)) return curl("PUT", ROLE, { path: { role }, body });
  const flags = { base, names: names?.join() };
  if (create) return ferromq("user role create", [role], { ...flags, user: grant.users, "sso-group": grant.groups });
  const update =
    (base || names) &&
    ferromq(names?.length === 0 ? "user role update --all-names" : "user role update", [role], flags);
  const members = (verb: "grant" | "revoke") => {
    const { users, groups } = body[verb];
    return (
      users.length + groups.length > 0 && ferromq(`user role ${verb}`, [role], { user: users, "sso-group": groups })
    );
  };
  return [members("revoke"), update, members("grant")].filter(Boolean).join("\n");
}

export function RoleDialog({ role = NEW, onClose }: { role?: Role; onClose: () => void }) {
  const [old] = useState(role);
  const [typed, setName] = useState(old.name);
  const [base, setBase] = useState(old.base ?? "");
  const [names, setNames] = useState(old.names.join(", "));
  const [users, setUsers] = useState(old.users.join("\n"));
  const [groups, setGroups] = useState(old.groups.join("\n"));
  const [entries, setEntries] = useState(old.policies);
  const [deleting, setDeleting] = useState(false);
  const [name, create] = [typed.trim(), old === NEW];
  if (deleting) return <DeleteRole name={name} onClose={onClose} />;
  const lists = { names: base ? items(names, ",") : [], users: items(users, "\n"), groups: items(groups, "\n") };
  const body = changes(old, { ...old, ...lists, base, policies: cleaned(entries) });
  const call = async (dryRun: boolean, signal?: AbortSignal) => {
    const path = { role: name };
    const current = body.policies && !create ? (await get(ROLE, { path, signal })).policies : [];
    const policies = body.policies && rebased(old.policies, body.policies, current);
    const version = create ? undefined : ANY_VERSION;
    return put(ROLE, { path, query: { create, dryRun }, version, body: { ...body, policies }, signal });
  };
  return (
    <ActionDialog
      wide
      title={create ? t.createRole : t.roleTitle(name)}
      action={create ? t.createAction : t.save}
      needs="super"
      disabled={incomplete(entries) && t.incomplete}
      command={command(name || "NAME", create, body)}
      dryRun={{
        key: name && can("super") && !incomplete(entries) ? [name, body] : null,
        load: (signal) => call(true, signal),
        show: (change) => <Difference change={change} />,
      }}
      run={() => call(false)}
      onDone={() => toast(t.roleSaved(name))}
      onClose={onClose}
    >
      {old.differing.length > 0 && <Notice tone="warn">{t.roleDiffering(format.list(old.differing))}</Notice>}
      {create && (
        <Field label={t.name}>
          <TextInput required value={typed} onChange={setName} />
        </Field>
      )}
      {old.builtIn ? (
        <p>{t.builtIn[name]}</p>
      ) : (
        <div class="fields">
          <Field label={t.base} hint={base === "admin" ? t.limitedAdmin : t.builtIn[base]}>
            <Select mono value={base} onChange={setBase} options={[...BASES, ["", t.noBase]]} />
          </Field>
          {base && (
            <Field label={t.names} hint={t.namesHint}>
              <TextInput mono value={names} onChange={setNames} />
            </Field>
          )}
        </div>
      )}
      <div class="fields">
        <Field label={common.pages.users} hint={t.usersHint}>
          <TextArea mono rows={3} value={users} onChange={setUsers} />
        </Field>
        {old.name !== "blocked" && (
          <Field label={t.providerGroups} hint={t.groupsHint}>
            <TextArea mono rows={3} value={groups} onChange={setGroups} />
          </Field>
        )}
      </div>
      {!old.builtIn && <Entries entries={entries} onChange={setEntries} />}
      {!old.builtIn && !create && (
        <div class="row">
          <Button compact icon={Trash2} needs="super" onClick={() => setDeleting(true)}>
            {t.deleteRole}
          </Button>
        </div>
      )}
    </ActionDialog>
  );
}

function DeleteRole({ name, onClose }: { name: string; onClose: () => void }) {
  const call = (dryRun: boolean, signal?: AbortSignal) =>
    del(ROLE, { path: { role: name }, query: { dryRun }, signal });
  return (
    <ActionDialog
      title={t.deleteTitle(name)}
      action={t.deleteRole}
      confirmName={name}
      command={ferromq("user role delete", [name])}
      dryRun={{ key: name, load: (signal) => call(true, signal), show: (change) => <Difference change={change} /> }}
      run={() => call(false)}
      onDone={() => toast(t.roleDeleted(name))}
      onClose={onClose}
    />
  );
}

function Difference({ change: { before, after } }: { change: Answer<typeof ROLE, "put"> }) {
  const [old = [], now = []] = [before, after].map((role) =>
    role
      ? [
          ...(role.base ? [`${role.base}: ${role.names.join(", ") || "*"}`] : []),
          ...role.policies.map(entryText),
          ...role.users.map(t.userMember),
          ...role.groups.map(t.groupMember),
        ]
      : [],
  );
  const lines = [
    ...without(old, now).map((text) => ["bad", `− ${text}`]),
    ...without(now, old).map((text) => ["good", `+ ${text}`]),
  ];
  return (
    <div class="field">
      {lines.length === 0 && <p>{t.effects.none}</p>}
      {lines.map(([tone, text]) => (
        <code key={text} class={tone}>
          {text}
        </code>
      ))}
    </div>
  );
}
