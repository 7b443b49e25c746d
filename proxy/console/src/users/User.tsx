// One user: the policy entries, and the check of a permission.
import { KeyRound, Pencil, Shield, Trash2, UserCheck, UserX } from "lucide-preact";
import { useState } from "preact/hooks";
import {
  Badge,
  Button,
  Card,
  Command,
  common,
  Empty,
  Field,
  ferromq,
  format,
  href,
  Loaded,
  Menu,
  MissingBrokers,
  Notice,
  Page,
  post,
  Select,
  session,
  Table,
  TextInput,
  useGet,
  useParam,
  useQuery,
} from "../kit";
import { DeleteDialog, EnableDialog, PasswordDialog, PermissionsDialog, UPDATE, type User } from "./dialogs";
import { ACTIONS, type Entry, entryText } from "./Entries";
import { roleHref } from "./Roles";
import { t } from "./texts";

const DIALOGS = {
  permissions: PermissionsDialog,
  password: PasswordDialog,
  enable: EnableDialog,
  delete: DeleteDialog,
};

export function UserPage({ name }: { name: string }) {
  const query = useGet("/v1/users/{user}", { path: { user: name } });
  // A dialog works on the user as it was when the dialog opened.
  const [dialog, setDialog] = useState<{ kind: keyof typeof DIALOGS; user: User } | undefined>(undefined);
  const user = query.data;
  const needs = user?.superUser || user?.roles?.includes("admin") ? "super" : UPDATE;
  const show = (kind: keyof typeof DIALOGS) => () => user && setDialog({ kind, user });
  const Open = dialog && DIALOGS[dialog.kind];
  const actions = user && (
    <>
      <Button icon={Pencil} needs={needs} onClick={show("permissions")}>
        {t.edit}
      </Button>
      <Menu
        items={[
          { label: t.changePassword, icon: KeyRound, needs, onClick: show("password") },
          {
            label: user.enabled ? t.disable : t.enable,
            icon: user.enabled ? UserX : UserCheck,
            needs,
            onClick: show("enable"),
          },
          { label: t.delete, icon: Trash2, needs, onClick: show("delete") },
        ]}
      />
    </>
  );
  const roles = user?.roles && (
    <span class="row wrap">
      {t.roles}
      {user.roles.map((role) => (
        <Button key={role} compact href={roleHref(role)}>
          <span translate={false}>{role}</span>
        </Button>
      ))}
    </span>
  );
  const badges = (
    <>
      {user?.superUser && <Badge>{t.superUser}</Badge>}
      {user?.enabled === false && <Badge tone="warn">{t.disabled}</Badge>}
    </>
  );
  return (
    <Page
      title={name}
      parent={{ label: common.pages.users, href: href(["users"]) }}
      badges={badges}
      note={roles}
      actions={actions}
    >
      <Loaded query={query}>
        {(user) => (
          <>
            <MissingBrokers missing={user.missing} />
            {user.differing.length > 0 && <Notice tone="warn">{t.differing(format.list(user.differing))}</Notice>}
            <div class="columns split">
              <Policies user={user} />
              <Check user={user} />
            </div>
          </>
        )}
      </Loaded>
      {Open && <Open user={dialog.user} onClose={() => setDialog(undefined)} />}
    </Page>
  );
}

function Policies({ user }: { user: User }) {
  const effect = (entry: Entry) => (
    <>
      {entry.allow ? t.allow : <Badge tone="bad">{t.deny}</Badge>} {entry.default && <Badge>{t.fallback}</Badge>}
    </>
  );
  return (
    <Card title={t.permissions} note={!user.superUser && t.order}>
      {user.superUser || user.policies.length === 0 ? (
        <Empty icon={Shield}>{user.superUser ? t.superText : user.roles ? t.onlyRoles : t.noEntries}</Empty>
      ) : (
        <Table<Entry>
          label={t.permissions}
          rows={user.policies}
          rowKey={(entry) => String(user.policies.indexOf(entry))}
          columns={[
            { title: t.resource, class: "mono", cell: ({ resource }) => resource },
            { title: t.effect, cell: effect },
            { title: t.actions, class: "mono", cell: ({ actions }) => actions.join(", ") },
            {
              title: t.sources,
              cell: ({ sourceIps }) =>
                sourceIps.length ? <code>{sourceIps.join(", ")}</code> : <span class="muted">{t.anyAddress}</span>,
            },
          ]}
        />
      )}
    </Card>
  );
}

function Check({ user }: { user: User }) {
  const [action, setAction] = useParam("action", "Pub");
  const [resource, setResource] = useParam("resource");
  const [source, setSource] = useParam("source");
  // A plain name is a topic, which is the most frequent question.
  const named = resource.includes(":") ? resource.trim() : `Topic:${resource.trim()}`;
  const options = {
    path: { user: user.name },
    body: { action, resource: named, sourceIp: source.trim() || undefined },
  };
  const complete = /:./.test(named);
  const answer = useQuery(
    complete ? [options, user] : null,
    (signal) => post("/v1/users/{user}/check", { ...options, signal }),
    {
      refreshMs: 0,
      delayMs: 250,
    },
  );
  return (
    <Card title={t.check} padded>
      <div class="fields">
        <Field label={t.action}>
          <Select mono value={action} onChange={setAction} options={ACTIONS.map((name) => [name, name] as const)} />
        </Field>
        <Field label={t.resource}>
          <TextInput
            mono
            placeholder="Topic:orders"
            value={resource}
            onChange={setResource}
            suggestions={["Topic:", "Group:", `Cluster:${session.value?.cluster}`]}
          />
        </Field>
      </div>
      {user.policies.some(({ sourceIps }) => sourceIps.length) && (
        <Field label={t.source} hint={t.sourceHint}>
          <TextInput mono value={source} onChange={setSource} />
        </Field>
      )}
      <div class="stack" aria-live="polite">
        {complete ? (
          <Loaded query={answer} rows={1}>
            {({ allowed, reason, entry, role }) => (
              <Notice tone={allowed ? "good" : "warn"}>
                <b>{allowed ? t.allowed : t.denied}</b> {role ? t.ofRole(role) : t.reasons[reason]}{" "}
                {entry && <code>{entryText(entry)}</code>}{" "}
              </Notice>
            )}
          </Loaded>
        ) : (
          <p class="muted">{t.checkHint}</p>
        )}
      </div>
      {complete && <Command text={ferromq("user check", [user.name, named, action], { "source-ip": source.trim() })} />}
    </Card>
  );
}
