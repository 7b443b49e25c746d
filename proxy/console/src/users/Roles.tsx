// The list of roles.
import "./users.css";
import { Plus } from "lucide-preact";
import { useState } from "preact/hooks";
import {
  Badge,
  Button,
  common,
  ErrorNote,
  get,
  href,
  hrefWith,
  ListCard,
  Notice,
  Page,
  param,
  session,
  setParams,
  useGet,
  usePagedList,
} from "../kit";
import { type Role, RoleDialog } from "./RoleDialog";
import { t } from "./texts";

export const roleHref = (role: string) => href(["roles"], { role });

export function NotEnforced() {
  return session.value?.accessControl ? null : <Notice tone="warn">{t.notEnforced}</Notice>;
}

export function Names({ names = [] }: { names?: string[] }) {
  if (names.length === 0) return <span class="muted">–</span>;
  return (
    <span class="role-names" translate={false}>
      {names.slice(0, 3).join(", ")} {names.length > 3 && <Badge>+{names.length - 3}</Badge>}
    </span>
  );
}

function Permissions({ role: { name, builtIn, base, names, policies, differing } }: { role: Role }) {
  return (
    <span class="role-names">
      {builtIn && t.builtIn[name]}
      {base && <code>{`${base}: ${names.join(", ") || "*"}`}</code>}{" "}
      {policies.length > 0 && <Badge>{t.entryCount(policies.length)}</Badge>}{" "}
      {differing.length > 0 && <Badge tone="warn">{t.brokersDiffer}</Badge>}
    </span>
  );
}

export default function RoleList() {
  const list = usePagedList("roles", (query, signal) => get("/v1/roles", { query, signal }));
  const [creating, setCreating] = useState(false);
  const create = (
    <Button kind="primary" icon={Plus} needs="super" onClick={() => setCreating(true)}>
      {t.createRole}
    </Button>
  );
  return (
    <Page title={common.pages.roles} actions={create}>
      <NotEnforced />
      <ListCard<Role>
        list={list}
        label={t.roles}
        rowKey={({ name }) => name}
        rowHref={({ name }) => hrefWith({ role: name })}
        columns={[
          { title: t.name, sort: "name", cell: ({ name }) => <span translate={false}>{name}</span> },
          { title: t.permissions, cell: (role) => <Permissions role={role} /> },
          { title: common.pages.users, optional: true, cell: ({ users }) => <Names names={users} /> },
          { title: t.providerGroups, optional: true, cell: ({ groups }) => <Names names={groups} /> },
        ]}
        empty={null}
      />
      {creating && <RoleDialog onClose={() => setCreating(false)} />}
      {param("role") && <OpenRole key={param("role")} name={param("role")} />}
    </Page>
  );
}

function OpenRole({ name }: { name: string }) {
  const { data, error } = useGet("/v1/roles/{role}", { path: { role: name } }, { refreshMs: 0 });
  return data ? <RoleDialog role={data} onClose={() => setParams({ role: null })} /> : <ErrorNote error={error} />;
}
