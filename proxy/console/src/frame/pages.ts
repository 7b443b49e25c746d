// The entries of the menu and their pages. The side bar, the search box and the router read it.
import {
  Archive,
  ArrowRightLeft,
  Blocks,
  BookOpen,
  Braces,
  Clock,
  Database,
  Gauge,
  History,
  Inbox,
  KeyRound,
  Layers,
  LayoutDashboard,
  type LucideIcon,
  Network,
  Plug,
  RadioTower,
  Server,
  Shield,
  ShieldCheck,
  Split,
  Users,
  Workflow,
} from "lucide-preact";
import type { ComponentType } from "preact";
import * as overview from "../overview";
import type { t } from "../texts";
import { can, type Permission, type Session, session } from "./session";

export interface PageProps {
  /** The decoded segments of the address after the page's own: `#/topics/orders/queues` gives two. */
  path: string[];
}

export interface PageEntry {
  /** The first segment of the address. */
  id: keyof typeof t.pages;
  icon: LucideIcon;
  /** Loads the page's code, for example `() => import("../topics")`. */
  load: () => Promise<{ default: ComponentType<PageProps> }>;
  /** Without this feature of the proxy, or this permission, the page only says what is missing. */
  feature?: keyof Session["features"];
  needs?: Permission;
}

/** An entry of the side bar. If it has several pages, they are its tabs. */
export interface MenuEntry {
  id: keyof typeof t.entries;
  icon: LucideIcon;
  pages: [PageEntry, ...PageEntry[]];
}

export const menu: MenuEntry[] = [
  {
    id: "overview",
    icon: LayoutDashboard,
    // The overview is part of the main script, so the first page needs no further request.
    pages: [{ id: "overview", icon: LayoutDashboard, load: async () => overview }],
  },
  {
    id: "topics",
    icon: Layers,
    pages: [
      { id: "topics", icon: Layers, load: () => import("../topics") },
      { id: "delayed", icon: Clock, load: () => import("../delayed") },
    ],
  },
  { id: "groups", icon: Users, pages: [{ id: "groups", icon: Users, load: () => import("../groups") }] },
  { id: "dead-letters", icon: Inbox, pages: [{ id: "dead-letters", icon: Inbox, load: () => import("../dead") }] },
  {
    id: "schemas",
    icon: Braces,
    pages: [
      { id: "schemas", icon: Braces, feature: "events", load: () => import("../subjects") },
      { id: "catalog", icon: BookOpen, load: () => import("../catalog") },
    ],
  },
  { id: "sql", icon: Database, pages: [{ id: "sql", icon: Database, load: () => import("../sql") }] },
  {
    id: "pipelines",
    icon: Workflow,
    pages: [
      { id: "flows", icon: Workflow, feature: "flows", load: () => import("../flows") },
      { id: "rules", icon: Split, feature: "events", load: () => import("../rules") },
      { id: "mirrors", icon: ArrowRightLeft, feature: "mirrors", load: () => import("../mirrors") },
      { id: "buses", icon: RadioTower, feature: "events", load: () => import("../resources/BusesPage") },
      { id: "archives", icon: Archive, feature: "events", load: () => import("../resources/ArchivesPage") },
      { id: "connectors", icon: Blocks, feature: "events", load: () => import("../connectors") },
      { id: "connections", icon: KeyRound, feature: "events", load: () => import("../resources/ConnectionsPage") },
      { id: "graph", icon: Network, load: () => import("../catalog/graph") },
    ],
  },
  {
    id: "cluster",
    icon: Server,
    pages: [
      { id: "brokers", icon: Server, needs: ["List", "Cluster"], load: () => import("../brokers") },
      { id: "clients", icon: Plug, needs: ["Get", "Cluster"], load: () => import("../clients") },
      { id: "changes", icon: History, needs: ["Get", "Cluster"], load: () => import("../changes") },
    ],
  },
  {
    id: "access",
    icon: Shield,
    pages: [
      { id: "users", icon: Shield, load: () => import("../users") },
      { id: "roles", icon: ShieldCheck, load: () => import("../users/Roles") },
      { id: "quotas", icon: Gauge, load: () => import("../users/Quotas") },
    ],
  },
];

/** The page that an entry opens: the first one that the user can use. */
export function firstPage({ pages }: MenuEntry): PageEntry {
  const isUsable = ({ feature, needs }: PageEntry) =>
    (!feature || session.value?.features[feature]) && (!needs || can(needs));
  return pages.find(isUsable) ?? pages[0];
}
