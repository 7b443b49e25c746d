// The list of teams, the page of one, and its form.
import { Pencil, Trash2, Users } from "lucide-preact";
import { useState } from "preact/hooks";
import {
  ActionDialog,
  Button,
  Card,
  type Column,
  Empty,
  Facts,
  Field,
  format,
  get,
  go,
  ListCard,
  Loaded,
  Menu,
  Page,
  type Schema,
  TextInput,
  useGet,
  usePagedList,
  useQuery,
} from "../kit";
import { findTeam } from "./find";
import { listHref, teamHref } from "./links";
import { safeUrl } from "./markdown";
import { declare, declareCommand, declaring } from "./model";
import { OutsideLink } from "./Prose";
import { DeleteDeclaration, Name, PAGE_MAX, parent, ServiceLink, Unknown, useValues } from "./parts";
import { TypeList } from "./TypeList";
import { t } from "./texts";

type Team = Schema<"CatalogTeam">;

export function TeamList() {
  const list = usePagedList("teams", (query, signal) => get("/v1/catalog/teams", { query, signal }));
  const columns: Column<Team>[] = [
    { title: t.team, sort: "name", cell: (row) => <Name>{row.declaration.name}</Name> },
    { title: t.contact, class: "fill", cell: (row) => <Contact text={row.declaration.contact} /> },
    { title: t.lists.services, number: true, optional: true, cell: (row) => format.count(row.serviceCount) },
    { title: t.lists.types, number: true, cell: (row) => format.count(row.typeCount) },
  ];
  return (
    <ListCard
      list={list}
      label={t.lists.teams}
      columns={columns}
      rowKey={(row) => row.declaration.name}
      rowHref={(row) => teamHref(row.declaration.name)}
      empty={<Empty icon={Users}>{t.noTeams}</Empty>}
    />
  );
}

export function Contact({ text }: { text: string | null | undefined }) {
  if (!text) return <Unknown />;
  const url = /\s/.test(text) ? undefined : safeUrl(/^[\w.+-]+@[\w.-]+$/.test(text) ? `mailto:${text}` : text);
  return url ? <OutsideLink url={url}>{text}</OutsideLink> : <Name>{text}</Name>;
}

/** An owner need not be a declared team, so the page also exists without a declaration. */
export function TeamPage({ name }: { name: string }) {
  const query = useQuery(name, (signal) => findTeam(name, signal));
  const services = useGet("/v1/catalog/services", { query: { limit: PAGE_MAX } }, { refreshMs: 30_000 }).data;
  const owned = services?.items.map((row) => row.declaration).filter(({ owner }) => owner === name) ?? [];
  const [dialog, setDialog] = useState<"edit" | "delete">();
  const close = () => setDialog(undefined);
  const team = query.data?.declaration;
  const actions = query.data !== undefined && (
    <>
      <Button href={listHref("findings", { owner: name })}>{t.lists.findings}</Button>
      <Button icon={Pencil} {...declaring()} onClick={() => setDialog("edit")}>
        {team ? t.edit : t.declare}
      </Button>
      {team && <Menu items={[{ label: t.delete, icon: Trash2, ...declaring(), onClick: () => setDialog("delete") }]} />}
    </>
  );
  const links = (
    <span class="row wrap">
      {owned.map(({ name }) => (
        <ServiceLink key={name} name={name} />
      ))}
      {services?.next ? "…" : owned.length === 0 && <Unknown />}
    </span>
  );
  return (
    <Page title={name} parent={{ ...parent(), href: listHref("teams") }} note={t.team} actions={actions}>
      <Card padded>
        <Loaded query={query} rows={2}>
          {() => (
            <Facts
              facts={[
                [t.contact, team ? <Contact text={team.contact} /> : t.teamNotDeclared],
                [t.lists.services, links],
              ]}
            />
          )}
        </Loaded>
      </Card>
      <TypeList filter owner={name} empty={<Empty>{t.ownsNoTypes}</Empty>} />
      {dialog === "edit" && <TeamDialog team={team ?? { name }} onClose={close} />}
      {dialog === "delete" && (
        <DeleteDeclaration
          list="teams"
          name={name}
          query={{ name }}
          needs="super"
          effect={t.deletesTeam}
          onClose={close}
        />
      )}
    </Page>
  );
}

export function TeamDialog({ team, onClose }: { team?: Team["declaration"]; onClose: () => void }) {
  const [form, bind] = useValues(() => ({ name: "", contact: "", revision: 0 as number | null | undefined, ...team }));
  const name = team?.name ?? form.name.trim();
  const declaration = { name, contact: form.contact.trim() || undefined, revision: form.revision };
  return (
    <ActionDialog
      title={team ? t.editTitle(name) : t.create.teams}
      action={t.save}
      needs="super"
      command={declareCommand("teams", declaration)}
      onContinue={team && (() => bind("revision").onChange(undefined))}
      run={() => declare("teams", declaration)}
      onDone={() => go(teamHref(name))}
      onClose={onClose}
    >
      <Field label={t.name}>
        <TextInput required disabled={Boolean(team)} {...bind("name")} />
      </Field>
      <Field label={t.contact} hint={t.contactHint}>
        <TextInput {...bind("contact")} />
      </Field>
    </ActionDialog>
  );
}
