// The types of sources and targets, with the rules and flows that use them.
import { Blocks } from "lucide-preact";
import { BridgeOff } from "../editor/BridgeOff";
import { withCode } from "../editor/ConnectorForm";
import { type Connector, isBuiltIn, type Role } from "../editor/catalog";
import {
  Badge,
  Button,
  common,
  Empty,
  Facts,
  format,
  get,
  href,
  hrefWith,
  ListCard,
  Page,
  Panel,
  pageOf,
  param,
  Select,
  Split,
  session,
  setParams,
  texts,
  usePagedList,
  useQuery,
} from "../kit";
import { resourceHref } from "../resources/links";
import { t as rules } from "../rules/texts";
import en from "../texts/connectorPage.en";
import zh from "../texts/connectorPage.zh";
import { connectorDescription, connectorTitle, parameterDescription } from "../texts/connectors";
import { loadUses, type Use } from "./uses";

const t = texts(en, zh);
const ROLES = ["sources", "targets"] as const;
const USES_SHOWN = 50;

type Row = Connector & { role: Role };

const keyOf = ({ role, type }: Row) => `${role}/${type}`;
const titleOf = (row: Row) => connectorTitle(row.role, row);
const promiseText = (promise: string) => t.promises[promise] ?? format.sentence(promise);

export default function Connectors() {
  return session.value?.features.events ? <List /> : <BridgeOff title={common.pages.connectors} />;
}

function List() {
  const role = ROLES.find((one) => one === param("role"));
  const list = usePagedList(
    ["connectors", role],
    async (parameters, signal) => {
      const catalog = await get("/v1/connectors", { signal });
      const all = ROLES.flatMap((role) => catalog[role].map((one): Row => ({ ...one, role })));
      const rows = all.filter((row) => !role || row.role === role);
      return { ...pageOf(rows, parameters, { name: (row) => `${row.title} ${titleOf(row)} ${row.type}` }), all };
    },
    { limit: 200 },
  );
  const uses = useQuery("uses", loadUses, { refreshMs: 30_000 }).data;
  const usesOf = (row: Row) => uses?.filter((use) => use.role === row.role && use.type === row.type);
  const chosen = list.data?.all.find((row) => keyOf(row) === param("name"));
  const roles = (
    <Select
      label={t.role}
      value={role ?? ""}
      options={[["", t.allRoles], ...Object.entries(t.roles)]}
      onChange={(role) => setParams({ role })}
    />
  );
  return (
    <Page title={common.pages.connectors} note={t.note}>
      <Split panel={chosen && <Details row={chosen} uses={usesOf(chosen)} />}>
        <ListCard<Row>
          list={list}
          label={common.pages.connectors}
          tools={roles}
          rowKey={keyOf}
          rowHref={(row) => hrefWith({ name: keyOf(row) })}
          current={param("name")}
          columns={[
            { title: t.connector, sort: "name", cell: (row) => <span translate={false}>{titleOf(row)}</span> },
            { title: t.role, cell: (row) => t.roles[row.role] },
            {
              title: t.description,
              optional: true,
              class: "muted fill",
              cell: (row) => <span translate={false}>{connectorDescription(row.role, row).replaceAll("`", "")}</span>,
            },
            {
              title: t.uses,
              number: true,
              cell: (row) => (
                <span class={usesOf(row)?.length ? "" : "muted"}>{format.count(usesOf(row)?.length)}</span>
              ),
            },
          ]}
          empty={<Empty icon={Blocks}>{t.none}</Empty>}
        />
      </Split>
    </Page>
  );
}

function Details({ row, uses }: { row: Row; uses: Use[] | undefined }) {
  const { role, type, credentials } = row;
  const isTarget = role === "targets";
  const authTypes: Record<string, string> = rules.authTypes;
  const actions = (
    <div class="row wrap">
      {session.value?.features.flows && (
        <Button
          compact
          needs={["Create", "Flow"]}
          href={href(["flows", "new"], { [isTarget ? "target" : "source"]: type })}
        >
          {t.newFlow}
        </Button>
      )}
      {isTarget && (
        <Button compact needs={["Create", "Rule"]} href={href(["rules", "new"], { target: type })}>
          {t.newRule}
        </Button>
      )}
      {credentials.length > 0 && (
        <Button
          compact
          needs={["Create", "Connection"]}
          href={resourceHref("connections", { create: true, type: credentials[0] })}
        >
          {t.newConnection}
        </Button>
      )}
    </div>
  );
  return (
    <Panel title={`${t.roles[role]} · ${titleOf(row)}`} onClose={() => setParams({ name: null })}>
      <section class="stack">
        <p translate={false}>{withCode(connectorDescription(role, row))}</p>
        <Facts
          facts={[
            [t.type, <code key="">{type}</code>],
            Boolean(row.promise) && [t.inFlow, promiseText(row.promise)],
            isTarget && [t.inRule, promiseText("at least once")],
            credentials.length > 0 && [t.connections, credentials.map((one) => authTypes[one] ?? one).join(", ")],
            [t.uses, <Uses key="" uses={uses} />],
          ]}
        />
        {actions}
      </section>
      {!isBuiltIn(role, type) && (
        <section class="stack">
          <h3>{t.parameters}</h3>
          {row.parameters.map((parameter) => (
            <div key={parameter.name}>
              <code>{parameter.name}</code> {parameter.required && <Badge>{t.required}</Badge>}
              <p class="muted" translate={false}>
                {withCode(parameterDescription(role, row, parameter))}
              </p>
            </div>
          ))}
        </section>
      )}
    </Panel>
  );
}

function Uses({ uses }: { uses: Use[] | undefined }) {
  if (!uses?.length) return <span class="muted">{uses ? t.unused : format.UNKNOWN}</span>;
  return (
    <span class="row wrap" translate={false}>
      {uses.slice(0, USES_SHOWN).map((use) => (
        <a key={use.href} class="link" href={use.href}>
          {use.name}
        </a>
      ))}
      {uses.length > USES_SHOWN && "…"}
    </span>
  );
}
