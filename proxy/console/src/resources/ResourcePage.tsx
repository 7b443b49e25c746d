// A page with one tab for each of its lists.

import { BridgeOff } from "../editor/BridgeOff";
import { Page, param, session, Tabs } from "../kit";
import { t } from "../rules/texts";
import { resourceHref } from "./links";
import { NewResource, type Resource, Resources } from "./Resources";

export function ResourcePage({ resources }: { resources: [Resource, ...Resource[]] }) {
  const resource = resources.find(({ list }) => list === param("tab")) ?? resources[0];
  const { title, note } = t.resources[resource.list];
  if (!session.value?.features.events) return <BridgeOff title={title} />;
  const tabs = resources.map(({ list }) => ({ id: list, label: t.resources[list].title, href: resourceHref(list) }));
  return (
    <Page title={title} note={note} actions={<NewResource primary resource={resource} />}>
      <Tabs current={resource.list} tabs={tabs} />
      <div class="contents roomy">
        <Resources key={resource.list} resource={resource} />
      </div>
    </Page>
  );
}
