// The links to the consoles of other clusters.
import { ChevronsUpDown } from "lucide-preact";
import { Menu, useGet } from "../kit";
import { t } from "../texts";

export function Clusters() {
  const links = useGet("/v1/console-links", {}, { refreshMs: 0 }).data?.links ?? [];
  // All clusters can have the same list, so it may include this console.
  const base = (url: string) => url.replace(/[?#].*/, "").replace(/\/(console\/?)?$/, "");
  const others = links.filter(({ url }) => base(url) !== base(location.href));
  if (others.length === 0) return null;
  return (
    <div class="clusters" translate={false}>
      <Menu
        icon={ChevronsUpDown}
        label={t.otherClusters}
        items={others.map(({ name, url }) => ({ label: name, href: url }))}
      />
    </div>
  );
}
