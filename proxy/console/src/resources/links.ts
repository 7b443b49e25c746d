// The addresses of buses, archives and connections, and of the lists that share their pages.
import { href, type Params } from "../frame/router";

/** The page of each list. A list with another name than its page is a tab of that page. */
export const PAGES = {
  buses: "buses",
  webhooks: "buses",
  archives: "archives",
  replays: "archives",
  connections: "connections",
  destinations: "connections",
} as const;

export type ListName = keyof typeof PAGES;

/** The parameter `name` selects an item. A webhook source or a replay has the name `BUS/NAME`. */
export const resourceHref = (list: ListName, params?: Params) =>
  href([PAGES[list]], { tab: PAGES[list] === list ? undefined : list, ...params });
