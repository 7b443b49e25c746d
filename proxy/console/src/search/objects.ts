// Finds the objects that `/v1/search` does not know, and the lists that are not pages of the menu.
import {
  Archive,
  ArrowRightLeft,
  Blocks,
  BookOpen,
  Boxes,
  Braces,
  Globe,
  History,
  KeyRound,
  type LucideIcon,
  PanelTop,
  Plug,
  RadioTower,
  Server,
  Shield,
  Split,
  UsersRound,
  Webhook,
  Workflow,
} from "lucide-preact";
import { listHref, serviceHref, teamHref, typeHref } from "../catalog/links";
import { ApiError, can, common, get, href, session, texts } from "../kit";
import { resourceHref } from "../resources/links";
import { connectorTitle } from "../texts/connectors";
import en from "../texts/search.en";
import zh from "../texts/search.zh";
import type { Kind, Result } from "./results";

const t = texts(en, zh);

/** Webhook sources and replays need one request for each bus. */
const BUSES_MAX = 100;
/** These routes also match other fields than the name, so they are asked for more rows than are shown. */
const CANDIDATES_MAX = 200;

type Hit = Omit<Result, "kind" | "icon">;
type Source = [kind: Kind, icon: LucideIcon, load: () => Promise<Hit[]>];

/** A list that the user may not read contributes nothing. Any other failure is reported. */
async function collect(sources: (Source | false | undefined)[]) {
  const failed: Kind[] = [];
  const load = ([kind, icon, list]: Source) =>
    list().then(
      (hits) => hits.map((hit): Result => ({ ...hit, kind, icon })),
      (error) => {
        if (!isForbidden(error)) failed.push(kind);
        return [];
      },
    );
  return { results: (await Promise.all(sources.filter((source) => !!source).map(load))).flat(), failed };
}

const isForbidden = (error: unknown) => error instanceof ApiError && error.status === 403;

function views(): Hit[] {
  const view = (id: keyof typeof t.views, page: keyof typeof common.pages, href: string) => ({
    name: t.views[id],
    alias: en.views[id],
    note: common.pages[page],
    href,
  });
  return [
    view("findings", "overview", href(["overview", "findings"])),
    view("transactions", "delayed", href(["delayed"], { tab: "transactions" })),
    view("saved", "sql", href(["sql"], { tab: "saved" })),
    view("webhooks", "buses", resourceHref("webhooks")),
    view("replays", "archives", resourceHref("replays")),
    view("destinations", "connections", resourceHref("destinations")),
    view("types", "catalog", listHref()),
    ...(["channels", "services", "teams", "findings"] as const).map((id) => view(id, "catalog", listHref(id))),
    ...(["proxies", "nameservers", "controllers"] as const).map((id) => view(id, "brokers", href(["brokers"]))),
  ];
}

/** Loads the lists that the server does not filter. */
export function loadLists(signal: AbortSignal) {
  const { events, flows, mirrors } = session.value?.features ?? {};
  const visible = { query: { visible: true }, signal };
  const plain = { query: { visible: true, status: false }, signal };
  const named = (all: { name: string }[], to: (name: string) => string) =>
    all.map(({ name }) => ({ name, href: to(name) }));
  const listed = (list: "buses" | "archives" | "connections" | "destinations", all: { name: string }[]) =>
    named(all, (name) => resourceHref(list, { name }));
  const buses = events ? get("/v1/buses", visible).then((answer) => answer.buses) : Promise.resolve([]);
  const onBuses = async (list: "webhooks" | "replays") => {
    if ((await buses).length > BUSES_MAX) throw new Error("too many buses");
    const ofBus = async ({ name: bus }: { name: string }) => {
      const answer = await get(`/v1/buses/{bus}/${list}`, { path: { bus }, signal }).catch((error) =>
        isForbidden(error) ? { replays: [] } : Promise.reject(error),
      );
      const all: { name: string }[] = "webhooks" in answer ? answer.webhooks : answer.replays;
      return all.map(({ name }) => ({ name, note: bus, href: resourceHref(list, { name: `${bus}/${name}` }) }));
    };
    return (await Promise.all((await buses).map(ofBus))).flat();
  };
  const connectors = async () => {
    const catalog = await get("/v1/connectors", { signal });
    return (["sources", "targets"] as const).flatMap((role) =>
      catalog[role].map((one) => ({
        name: connectorTitle(role, one),
        alias: `${one.title} ${one.type}`,
        note: t.roles[role],
        href: href(["connectors"], { name: `${role}/${one.type}` }),
      })),
    );
  };
  return collect([
    ["page", PanelTop, async () => views()],
    flows && [
      "flow",
      Workflow,
      async () => named((await get("/v1/flows", plain)).flows, (name) => href(["flows", name])),
    ],
    mirrors && [
      "mirror",
      ArrowRightLeft,
      async () => named((await get("/v1/mirrors", plain)).mirrors, (name) => href(["mirrors", name, "overview"])),
    ],
    events && ["bus", RadioTower, async () => listed("buses", await buses)],
    events && ["archive", Archive, async () => listed("archives", (await get("/v1/archives", visible)).archives)],
    events && [
      "connection",
      KeyRound,
      async () => listed("connections", (await get("/v1/connections", visible)).connections),
    ],
    events && [
      "destination",
      Globe,
      async () => listed("destinations", (await get("/v1/destinations", visible)).destinations),
    ],
    events && ["webhook", Webhook, () => onBuses("webhooks")],
    events && ["replay", History, () => onBuses("replays")],
    events && ["connector", Blocks, connectors],
  ]);
}

/** Searches the lists that the server filters. */
export function search(q: string, limit: number, signal: AbortSignal) {
  const { features, accessControl } = session.value ?? {};
  const [few, many] = [limit, CANDIDATES_MAX].map((limit) => ({ query: { q, limit }, signal }));
  const containing = (hits: Hit[]) =>
    hits.filter(({ name }) => name.toLowerCase().includes(q.toLowerCase())).slice(0, limit);
  const catalog = get("/v1/catalog/search", { query: { q, limit: CANDIDATES_MAX }, signal });
  const inCatalog = (wanted: string, to: (name: string, channel: string) => string) => async () =>
    containing(
      (await catalog).items
        .filter(({ kind }) => kind === wanted)
        .map(({ name, channel }) => ({ name, note: channel?.replace(/^\w+:/, ""), href: to(name, channel ?? "") })),
    );
  const rules = async () =>
    (await get("/v1/rules", few)).items.map(({ name, bus }) => ({ name, note: bus, href: href(["rules", bus, name]) }));
  const subjects = async () =>
    (await get("/v1/subjects", few)).items.map(({ name }) => ({ name, href: href(["schemas", name]) }));
  const users = async () =>
    (await get("/v1/users", few)).items.map(({ name }) => ({ name, href: href(["users", name]) }));
  const roles = async () =>
    (await get("/v1/roles", few)).items.map(({ name }) => ({
      name,
      href: href(["roles"], { role: name }),
    }));
  const proxies = async () =>
    (await get("/v1/proxies", few)).items.map(({ name }) => ({ name, href: href(["brokers"]) }));
  const clients = async () =>
    containing(
      (await get("/v1/clients", many)).items.map(({ id, protocol }) => ({
        name: id,
        href: href(["clients"], { q: id, client: `${protocol}:${id}` }),
      })),
    );
  return collect([
    features?.events && ["rule", Split, rules],
    ["type", BookOpen, inCatalog("type", (name, channel) => typeHref(channel, name))],
    ["service", Boxes, inCatalog("service", serviceHref)],
    ["team", UsersRound, inCatalog("team", teamHref)],
    features?.events && ["subject", Braces, subjects],
    accessControl && can(["Get", "Cluster"]) && ["user", Shield, users],
    accessControl && can(["Get", "Cluster"]) && ["role", Shield, roles],
    can(["List", "Cluster"]) && ["proxy", Server, proxies],
    ["client", Plug, clients],
  ]);
}
