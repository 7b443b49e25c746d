// The addresses of the catalogue's pages.
import { href, type Params } from "../frame/router";

export const listHref = (tab?: string, params?: Params) => href(["catalog"], { tab, ...params });

/** A channel has the page of its topic. The address of a bus leads there when its topic has been looked up. */
export const channelHref = (channel: string) =>
  channel.startsWith("topic:") ? aboutHref(channel.slice("topic:".length)) : href(["catalog", channel]);

export const aboutHref = (topic: string) => href(["topics", topic, "about"]);

/** The type of messages without a tag is empty, so its address ends after `types/`. */
export const typeHref = (channel: string, type: string, tab?: string, params?: Params) =>
  href(["catalog", channel, "types", type], { tab, ...params });

export const serviceHref = (name: string) => href(["catalog", "services", name]);

export const teamHref = (name: string) => href(["catalog", "teams", name]);

export const graphHref = (focus?: string, type?: string) => href(["graph"], { focus, type });
