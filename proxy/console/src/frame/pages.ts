// The table of pages. The side bar, the search box and the router read it.
import {
  Archive,
  ArrowRightLeft,
  Blocks,
  BookOpen,
  Braces,
  Clock,
  Database,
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
  Split,
  Users,
  Workflow,
} from "lucide-preact";
import type { ComponentType } from "preact";
import * as overview from "../overview";
import type { t } from "../texts";

export interface PageProps {
  /** The decoded segments of the address after the page's own: `#/topics/orders/queues` gives two. */
  path: string[];
}

export interface PageEntry {
  /** The first segment of the address. */
  id: keyof typeof t.pages;
  section?: keyof typeof t.sections;
  icon: LucideIcon;
  /** Loads the page's code, for example `() => import("../topics")`. */
  load?: () => Promise<{ default: ComponentType<PageProps> }>;
}

export const pages: PageEntry[] = [
  {
    id: "overview",
    icon: LayoutDashboard,
    // The overview is part of the main script, so the first page needs no further request.
    load: async () => overview,
  },
  { id: "topics", section: "messages", icon: Layers, load: () => import("../topics") },
  { id: "groups", section: "messages", icon: Users, load: () => import("../groups") },
  { id: "dead-letters", section: "messages", icon: Inbox, load: () => import("../dead") },
  { id: "delayed", section: "messages", icon: Clock, load: () => import("../delayed") },
  { id: "sql", section: "messages", icon: Database, load: () => import("../sql") },
  { id: "buses", section: "events", icon: RadioTower, load: () => import("../resources/BusesPage") },
  { id: "rules", section: "events", icon: Split, load: () => import("../rules") },
  { id: "archives", section: "events", icon: Archive, load: () => import("../resources/ArchivesPage") },
  { id: "flows", section: "integration", icon: Workflow, load: () => import("../flows") },
  { id: "mirrors", section: "integration", icon: ArrowRightLeft, load: () => import("../mirrors") },
  { id: "connectors", section: "integration", icon: Blocks, load: () => import("../connectors") },
  { id: "connections", section: "integration", icon: KeyRound, load: () => import("../resources/ConnectionsPage") },
  { id: "catalog", section: "metadata", icon: BookOpen, load: () => import("../catalog") },
  { id: "schemas", section: "metadata", icon: Braces, load: () => import("../subjects") },
  { id: "graph", section: "metadata", icon: Network, load: () => import("../catalog/graph") },
  { id: "brokers", section: "cluster", icon: Server, load: () => import("../brokers") },
  { id: "clients", section: "cluster", icon: Plug, load: () => import("../clients") },
  { id: "users", section: "cluster", icon: Shield, load: () => import("../users") },
  { id: "changes", section: "cluster", icon: History, load: () => import("../changes") },
];
