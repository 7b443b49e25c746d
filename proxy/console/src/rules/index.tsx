// The pages below `#/rules`.

import { BridgeOff } from "../editor/BridgeOff";
import { isObject, tryParse } from "../editor/json";
import { newTarget } from "../editor/Target";
import { common, href, Loaded, Page, type PageProps, param, session, Tabs, useQuery } from "../kit";
import { ArchivePage, archives } from "./archives";
import { buses, replays } from "./buses";
import { connections, destinations } from "./connections";
import { Detail } from "./Detail";
import Editor from "./Editor";
import { List, NewRule } from "./List";
import { loadRule, type RuleName, writable } from "./model";
import { NewResource, Resources } from "./Resources";
import { t } from "./texts";
import { webhooks } from "./webhooks";

const RESOURCES = [buses, connections, destinations, webhooks, archives, replays];

export default function Rules({ path: [bus, name, tab] }: PageProps) {
  if (!session.value?.features.events) return <BridgeOff title={common.pages.rules} />;
  if (bus !== undefined && name !== undefined) {
    const [id, key] = [{ bus, name }, `${bus}/${name}`];
    return tab === "edit" ? <SavedEditor key={key} id={id} /> : <Detail key={key} id={id} tab={tab} />;
  }
  if (bus === "archive") return <ArchivePage key={param("name")} name={param("name")} />;
  return bus === "new" ? <NewEditor /> : <Lists />;
}

function Lists() {
  const resource = RESOURCES.find(({ list }) => list === param("tab"));
  const tabs = RESOURCES.map(({ list }) => ({
    id: list,
    label: t.resources[list].title,
    href: href(["rules"], { tab: list }),
  }));
  return (
    <Page
      title={common.pages.rules}
      note={t.listNote}
      actions={resource ? <NewResource primary resource={resource} /> : <NewRule primary bus={param("bus")} />}
    >
      <Tabs
        current={resource?.list ?? "rules"}
        tabs={[{ id: "rules", label: common.pages.rules, href: href(["rules"]) }, ...tabs]}
      />
      <div class="contents roomy">{resource ? <Resources key={resource.list} resource={resource} /> : <List />}</div>
    </Page>
  );
}

function NewEditor() {
  const [bus, from, source] = [param("bus") || "default", param("from"), param("source")];
  if (from) return <SavedEditor key={`${bus}/${from}`} id={{ bus, name: from }} copies />;
  const pattern = source ? { source: [source] } : tryParse(param("pattern"));
  const filter = isObject(pattern) ? { pattern } : { tags: param("tags") || undefined };
  const key = `new rule ${bus} ${source}${param("pattern")}${param("tags")}`;
  const initial = { bus, ...filter, targets: [newTarget([], "http")] };
  return <Editor key={key} draftKey={key} initial={initial} />;
}

function SavedEditor({ id, copies }: { id: RuleName; copies?: boolean }) {
  const query = useQuery(id, (signal) => loadRule(id, signal), { refreshMs: 0 });
  const rule = query.data;
  if (!rule) {
    return (
      <Page title={id.name} parent={{ label: common.pages.rules, href: href(["rules"]) }}>
        <Loaded query={query}>{() => null}</Loaded>
      </Page>
    );
  }
  const draftKey = `${copies ? "copy of" : "rule"} ${id.bus}/${id.name} ${rule.modifiedMs}`;
  if (!copies) return <Editor draftKey={draftKey} initial={writable(rule)} saved={rule} />;
  return (
    <Editor
      draftKey={draftKey}
      initial={{ ...writable(rule), name: `${id.name}-copy`, state: undefined, start: undefined }}
    />
  );
}
