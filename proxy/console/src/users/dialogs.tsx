// Creating, changing and deleting a user.
import { useState } from "preact/hooks";
import {
  ActionDialog,
  ANY_VERSION,
  type Answer,
  Button,
  Checkbox,
  CopyButton,
  del,
  Field,
  ferromq,
  get,
  go,
  href,
  MissingBrokers,
  Notice,
  type Options,
  type Permission,
  post,
  put,
  refusal,
  Segments,
  Select,
  TextInput,
  toast,
  useGet,
  versionOf,
} from "../kit";
import { policyCommands } from "./commands";
import { allowing, cleaned, Entries, type Entry, entryText, incomplete, rebased } from "./Entries";
import { ROLE } from "./RoleDialog";
import { t } from "./texts";

const ROUTE = "/v1/users/{user}";
export const UPDATE: Permission = ["Update", "Cluster"];
export type User = Answer<typeof ROUTE>;
type Body = NonNullable<Options<typeof ROUTE, "put">["body"]> & { policies?: Entry[] };
type Props = { user: User; onClose: () => void };

const KINDS = {
  role: [],
  application: ["Topic:*", "Group:*"].map((resource) => allowing(resource, ["Pub", "Sub"])),
  super: [],
} satisfies Record<string, Entry[]>;
type Kind = keyof typeof KINDS;

export function CreateDialog({ onClose }: { onClose: () => void }) {
  const [typed, setName] = useState("");
  const [password, setPassword] = useState("");
  const [kind, setKind] = useState<Kind>(refusal("super") ? "application" : "role");
  const [role, setRole] = useState("viewer");
  const roles = useGet("/v1/roles", { query: { limit: 1000 } }, { refreshMs: 0 }).data?.items ?? [
    { name: role, builtIn: true },
  ];
  const [entries, setEntries] = useState<Entry[]>(KINDS[kind]);
  const [name, superUser, policies] = [typed.trim(), kind === "super", cleaned(entries)];
  const badName = !/^[\w.@-]{0,255}$/.test(name) && t.badName;
  const choose = (chosen: Kind) => {
    setKind(chosen);
    setEntries(KINDS[chosen]);
  };
  const create = ferromq(superUser ? "user create --admin" : "user create", [name || "NAME"]);
  const grants =
    kind === "role"
      ? [ferromq("user role grant", [role], { user: name || "NAME" })]
      : policyCommands(name || "NAME", [], policies);
  const run = async () => {
    await put(ROUTE, { path: { user: name }, query: { create: true }, body: { password, superUser, policies } });
    if (kind === "role") await put(ROLE, { path: { role }, version: ANY_VERSION, body: { grant: { users: [name] } } });
  };
  return (
    <ActionDialog
      wide
      title={t.create}
      action={t.createAction}
      needs={kind === "application" ? UPDATE : "super"}
      disabled={badName || (incomplete(entries) && t.incomplete)}
      command={[create, ...grants].join("\n")}
      run={run}
      onDone={() => go(href(["users", name]))}
      onClose={onClose}
    >
      <div class="fields">
        <Field label={t.name} hint={t.nameHint} error={badName}>
          <TextInput required value={typed} onChange={setName} />
        </Field>
        <PasswordField value={password} onChange={setPassword} />
      </div>
      <div class="field">
        <Segments
          label={t.type}
          value={kind}
          onChange={choose}
          options={(Object.keys(KINDS) as Kind[]).map((one) => [one, t.kinds[one]] as const)}
        />
        <p class="muted small">{t.kindHints[kind]}</p>
      </div>
      {kind === "role" && (
        <Field label={t.role} hint={roles.some((it) => it.name === role && it.builtIn) ? t.builtIn[role] : undefined}>
          <Select
            mono
            value={role}
            onChange={setRole}
            options={roles.filter((it) => it.name !== "blocked").map((it) => [it.name, it.name] as const)}
          />
        </Field>
      )}
      {kind === "application" && <Entries entries={entries} onChange={setEntries} />}
    </ActionDialog>
  );
}

function PasswordField({ value, onChange }: { value: string; onChange: (value: string) => void }) {
  const [generated, setGenerated] = useState(false);
  const generate = () => {
    onChange(
      [...crypto.getRandomValues(new Uint8Array(16))].map((byte) => byte.toString(16).padStart(2, "0")).join(""),
    );
    setGenerated(true);
  };
  return (
    <Field label={t.password} hint={t.passwordHint}>
      <div class="row">
        <TextInput
          required
          mono
          class="grow"
          type={generated ? "text" : "password"}
          autoComplete="new-password"
          value={value}
          onChange={onChange}
        />
        {generated ? <CopyButton text={value} /> : <Button onClick={generate}>{t.generate}</Button>}
      </div>
    </Field>
  );
}

/** The properties of an `ActionDialog` that saves `body` after a dry run. Its entries are an edit of those of `user`. */
function saving({ user, onClose }: Props, body: Body) {
  const path = { user: user.name };
  const call = async (dryRun: boolean, signal?: AbortSignal) => {
    const policies =
      body.policies && rebased(user.policies, body.policies, (await get(ROUTE, { path, signal })).policies);
    return put(ROUTE, { path, query: { dryRun }, version: ANY_VERSION, body: { ...body, policies }, signal });
  };
  return {
    dryRun: {
      key: body.policies && incomplete(body.policies) ? null : body,
      load: (signal: AbortSignal) => call(true, signal),
      show: (change: Answer<typeof ROUTE, "put">) => <Difference change={change} />,
    },
    run: () => call(false),
    onDone: () => toast(t.saved(user.name)),
    onClose,
  };
}

export function PermissionsDialog({ user: shown, onClose }: Props) {
  // The page refreshes its user, but the edit began with this one.
  const [user] = useState(shown);
  const [entries, setEntries] = useState(user.policies);
  const [superUser, setSuperUser] = useState(user.superUser);
  const { name } = user;
  const changesType = superUser !== user.superUser;
  const commands = policyCommands(name, user.policies, cleaned(entries));
  if (changesType) commands.unshift(ferromq("user update", [name], { admin: String(superUser) }));
  return (
    <ActionDialog
      wide
      title={t.editTitle(name)}
      action={t.save}
      command={incomplete(entries) ? undefined : commands.join("\n")}
      {...saving({ user, onClose }, { superUser: changesType ? superUser : undefined, policies: cleaned(entries) })}
    >
      <Checkbox label={t.superOption} value={superUser} onChange={setSuperUser} disabled={Boolean(refusal("super"))} />
      {!superUser && <Entries entries={entries} onChange={setEntries} />}
    </ActionDialog>
  );
}

export function EnableDialog(props: Props) {
  const { name, enabled } = props.user;
  return (
    <ActionDialog
      title={enabled ? t.disableTitle(name) : t.enableTitle(name)}
      action={enabled ? t.disable : t.enable}
      danger={enabled}
      command={ferromq("user update", [name], { enabled: String(!enabled) })}
      {...saving(props, { enabled: !enabled })}
    />
  );
}

export function PasswordDialog({ user, onClose }: Props) {
  const { name } = user;
  const [password, setPassword] = useState("");
  return (
    <ActionDialog
      title={t.passwordTitle(name)}
      action={t.changePassword}
      danger
      command={ferromq("user password", [name])}
      basis={versionOf(user)}
      run={() => put(ROUTE, { path: { user: name }, body: { password } })}
      onDone={() => toast(t.saved(name))}
      onClose={onClose}
    >
      <p>{t.passwordEffect}</p>
      <PasswordField value={password} onChange={setPassword} />
    </ActionDialog>
  );
}

export function DeleteDialog({ user: { name }, onClose }: Props) {
  const call = (dryRun: boolean, signal?: AbortSignal) =>
    del(ROUTE, { path: { user: name }, query: { dryRun }, signal });
  const running = useRunning(name);
  const [pauses, setPauses] = useState(false);
  // The pauses come first, because users can delete themselves.
  const run = async () => {
    if (pauses) for (const one of running) await one.pause();
    return call(false);
  };
  const done = () => {
    toast(t.deleted(name));
    go(href(["users"]));
  };
  return (
    <ActionDialog
      title={t.deleteTitle(name)}
      action={t.delete}
      confirmName={name}
      command={`${ferromq("user delete", [name])}${pauses ? " --pause" : ""}`}
      dryRun={{ key: name, load: (signal) => call(true, signal), show: (change) => <Difference change={change} /> }}
      run={run}
      onDone={done}
      onClose={onClose}
    >
      {running.length > 0 && (
        <>
          <Notice tone="warn">{t.keepRunning(running.map((one) => one.title))}</Notice>
          <Checkbox label={t.pauseThem} value={pauses} onChange={setPauses} />
        </>
      )}
    </ActionDialog>
  );
}

/** The running rules and flows that a user has saved. */
function useRunning(user: string) {
  const { rules = [], flows = [] } = useGet("/v1/users/{user}/definitions", { path: { user } }).data ?? {};
  const ofRules = rules.map(({ bus, name, running }) => ({
    running,
    title: t.savedRule(`${bus}/${name}`),
    pause: () => post("/v1/buses/{bus}/rules/{rule}/{state}", { path: { bus, rule: name, state: "pause" } }),
  }));
  const ofFlows = flows.map(({ name, running }) => ({
    running,
    title: t.savedFlow(name),
    pause: () => post("/v1/flows/{flow}/pause", { path: { flow: name } }),
  }));
  return [...ofRules, ...ofFlows].filter((one) => one.running);
}

function Difference({ change: { before, after, isCaller, missing } }: { change: Answer<typeof ROUTE, "put"> }) {
  const [old = [], now = []] = [before, after].map((account) => account?.policies.map(entryText));
  const entries = [
    ...old.filter((text) => !now.includes(text)).map((text) => ["bad", `− ${text}`]),
    ...now.filter((text) => !old.includes(text)).map((text) => ["good", `+ ${text}`]),
  ];
  const effects = [
    !after && t.effects.deleted,
    after && after.enabled !== before?.enabled && (after.enabled ? t.effects.enabled : t.effects.disabled),
    after && after.superUser !== before?.superUser && (after.superUser ? t.effects.promoted : t.effects.demoted),
  ].filter(Boolean);
  const changed = effects.length + entries.length > 0;
  return (
    <div class="field">
      <p>{changed ? effects.join(" ") : t.effects.none}</p>
      {entries.map(([tone, text]) => (
        <code key={text} class={tone}>
          {text}
        </code>
      ))}
      {isCaller && changed && <Notice tone="warn">{t.ownUser}</Notice>}
      <MissingBrokers missing={missing} />
    </div>
  );
}
