// The addresses of earlier releases, which bookmarks and shared links still have.

/** The tabs that have left their page, by `PAGE?TAB`, with their present page and tab. */
const TABS: Record<string, [page: string, tab?: string]> = {
  "rules?buses": ["buses"],
  "rules?webhooks": ["buses", "webhooks"],
  "rules?archives": ["archives"],
  "rules?replays": ["archives", "replays"],
  "rules?connections": ["connections"],
  "rules?destinations": ["connections", "destinations"],
  "catalog?graph": ["graph"],
  "brokers?changes": ["changes"],
  "users?roles": ["roles"],
};

/** Returns the present path of an old address, and the parameters that differ there. */
export function moved(path: readonly string[], params: URLSearchParams) {
  const [page, tab] = (path.length === 1 && TABS[`${path[0]}?${params.get("tab")}`]) || [];
  if (page) return { path: [page], changes: { tab } };
  if (path.length === 2 && path[0] === "rules" && path[1] === "archive")
    return { path: ["archives", params.get("name") ?? ""], changes: { name: undefined } };
  return undefined;
}
