// The connected clients, and the SDK versions that they use.
import { Plug } from "lucide-preact";
import {
  type Answer,
  Button,
  common,
  Empty,
  Facts,
  Freshness,
  format,
  get,
  href,
  hrefWith,
  ListCard,
  Page,
  Panel,
  param,
  Split,
  session,
  setParams,
  shownName,
  usePagedList,
} from "../kit";
import { t } from "./texts";

type Clients = Answer<"/v1/clients">;
type Client = Clients["items"][number];

const PROTOCOLS = { remoting: "Remoting", grpc: "gRPC", kafka: "Kafka" };
const LANGUAGES: Record<string, string> = {
  CPP: "C++",
  DOTNET: ".NET",
  DOT_NET: ".NET",
  GOLANG: "Go",
  LIBRDKAFKA: "librdkafka",
  NODE_JS: "Node.js",
  PHP: "PHP",
};
const languageName = (name: string) => LANGUAGES[name] ?? name.charAt(0) + name.slice(1).toLowerCase();
const keyOf = ({ protocol, id }: Client) => `${protocol}:${id}`;

export default function ClientsPage() {
  const sdk = {
    protocol: (param("protocol") || undefined) as Client["protocol"] | undefined,
    language: param("language"),
    version: param("version"),
  };
  const list = usePagedList(
    ["clients", sdk],
    (query, signal) => get("/v1/clients", { query: { ...query, ...sdk }, signal }),
    { sort: "version" },
  );
  const chosen = list.data?.items.find((client) => keyOf(client) === param("client"));
  const filtered = Boolean(sdk.protocol || sdk.language || sdk.version);
  return (
    <Page title={common.pages.clients} actions={<Freshness query={list} />}>
      <Versions versions={list.data?.versions ?? []} />
      <Split panel={chosen && <ClientPanel client={chosen} />}>
        <ListCard<Client>
          list={list}
          label={common.pages.clients}
          filter={t.filter}
          rowKey={keyOf}
          rowHref={(client) => hrefWith({ client: keyOf(client) })}
          current={param("client")}
          columns={[
            { title: t.client, sort: "name", class: chosen ? "mono fill" : "mono", cell: ({ id }) => id },
            !chosen && {
              title: t.address,
              sort: "address",
              class: "mono muted",
              optional: true,
              cell: ({ address }) => address,
            },
            !chosen &&
              session.value?.accessControl && {
                title: t.user,
                sort: "user",
                optional: true,
                cell: ({ user }) => <span translate={false}>{user ?? format.UNKNOWN}</span>,
              },
            { title: t.protocol, class: "muted", optional: true, cell: ({ protocol }) => PROTOCOLS[protocol] },
            {
              title: t.language,
              sort: "language",
              cell: ({ language }) => <span translate={false}>{languageName(language)}</span>,
            },
            { title: t.version, sort: "version", class: "mono", cell: ({ version }) => version },
            !chosen && {
              title: t.groups,
              optional: true,
              cell: ({ consumerGroups }) => <Names page="groups" names={consumerGroups} />,
            },
            !chosen && {
              title: t.topics,
              optional: true,
              cell: ({ topics }) => <Names page="topics" names={topics} />,
            },
          ]}
          empty={
            <Empty icon={Plug} action={filtered && <Button href={href(["clients"])}>{common.clearFilter}</Button>}>
              {filtered ? t.noneOfVersion : t.none}
            </Empty>
          }
        />
      </Split>
    </Page>
  );
}

function Versions({ versions }: { versions: Clients["versions"] }) {
  if (versions.length === 0) return null;
  return (
    <fieldset class="row wrap" aria-label={t.versions}>
      <span class="muted">{t.versions}</span>
      {versions.map(({ clients, ...sdk }) => {
        const on = Object.entries(sdk).every(([name, value]) => param(name) === value);
        const choose = () =>
          setParams({ ...(on ? { protocol: null, language: null, version: null } : sdk), after: null });
        return (
          <Button key={JSON.stringify(sdk)} compact pressed={on} onClick={choose}>
            <span translate={false}>{`${languageName(sdk.language)} ${sdk.version}`.slice(0, 32)}</span>
            <span class="muted">{`${PROTOCOLS[sdk.protocol]} · ${format.count(clients)}`}</span>
          </Button>
        );
      })}
    </fieldset>
  );
}

function Names({ page, names }: { page: string; names: string[] }) {
  if (names.length === 0) return <span class="muted">{format.UNKNOWN}</span>;
  return (
    <span translate={false}>
      {names.map((name, index) => [
        index > 0 && ", ",
        <a key={name} class="link" href={href([page, name])}>
          {shownName(name)}
        </a>,
      ])}
    </span>
  );
}

function ClientPanel({ client }: { client: Client }) {
  const plain = (text: string | null | undefined) => <span translate={false}>{text || format.UNKNOWN}</span>;
  return (
    <Panel title={client.id} onClose={() => setParams({ client: null })}>
      <section>
        <Facts
          facts={[
            [t.client, <code key="id">{client.id}</code>],
            [t.address, <code key="address">{client.address}</code>],
            [t.user, plain(client.user)],
            ["SDK", plain(`${languageName(client.language)} ${client.version}, ${PROTOCOLS[client.protocol]}`)],
            [t.groups, <Names key="groups" page="groups" names={client.consumerGroups} />],
            [t.producerGroups, plain(client.producerGroups.join(", "))],
            [t.topics, <Names key="topics" page="topics" names={client.topics} />],
            [t.servers, plain(client.servers.join(", "))],
          ]}
        />
      </section>
    </Panel>
  );
}
