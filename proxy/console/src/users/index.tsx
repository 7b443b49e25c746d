// The users of the cluster.
import "./users.css";
import { Plus, Shield, ShieldOff } from "lucide-preact";
import { useState } from "preact/hooks";
import {
  type Answer,
  Badge,
  Button,
  Card,
  common,
  Empty,
  get,
  href,
  ListCard,
  Page,
  type PageProps,
  param,
  Status,
  session,
  usePagedList,
} from "../kit";
import { CreateDialog, UPDATE } from "./dialogs";
import { Names, NotEnforced } from "./Roles";
import { t } from "./texts";
import { UserPage } from "./User";

type Row = Answer<"/v1/users">["items"][number];

export default function Users({ path: [name] }: PageProps) {
  if (name) return <UserPage key={name} name={name} />;
  if (session.value?.accessControl || param("prepare")) return <UserList />;
  return (
    <Page title={common.pages.users}>
      <Card>
        <Empty
          icon={ShieldOff}
          action={<Button href={href(["users"], { prepare: true })}>{t.prepare}</Button>}
          command="ferromq server standalone --set auth.enabled=true"
        >
          {t.accessControlOff}
        </Empty>
      </Card>
    </Page>
  );
}

function UserList() {
  const list = usePagedList("users", (query, signal) => get("/v1/users", { query, signal }));
  const [creating, setCreating] = useState(false);
  const create = (
    <Button kind="primary" icon={Plus} needs={UPDATE} onClick={() => setCreating(true)}>
      {t.create}
    </Button>
  );
  return (
    <Page title={common.pages.users} actions={create}>
      <NotEnforced />
      <ListCard<Row>
        list={list}
        label={common.pages.users}
        rowKey={({ name }) => name}
        rowHref={({ name }) => href(["users", name])}
        columns={[
          { title: t.name, sort: "name", cell: ({ name }) => <span translate={false}>{name}</span> },
          {
            title: t.type,
            cell: ({ superUser, roles }) =>
              superUser || roles?.includes("admin") ? t.superUser : <span class="muted">{t.normal}</span>,
          },
          { title: t.roles, cell: ({ roles }) => <Names names={roles} /> },
          {
            title: t.state,
            cell: ({ enabled }) =>
              enabled ? <Status tone="good">{t.enabled}</Status> : <Badge tone="warn">{t.disabled}</Badge>,
          },
        ]}
        empty={
          <Empty icon={Shield} command="ferromq user create NAME">
            {t.none}
          </Empty>
        }
      />
      {creating && <CreateDialog onClose={() => setCreating(false)} />}
    </Page>
  );
}
