// The pages below `#/rules`.

import { BridgeOff } from "../editor/BridgeOff";
import { isObject, tryParse } from "../editor/json";
import { newTarget } from "../editor/Target";
import { common, href, Loaded, Page, type PageProps, param, session, useQuery } from "../kit";
import { Detail } from "./Detail";
import Editor from "./Editor";
import { List, NewRule } from "./List";
import { loadRule, type RuleName, writable } from "./model";
import { t } from "./texts";

export default function Rules({ path: [bus, name, tab] }: PageProps) {
  if (!session.value?.features.events) return <BridgeOff title={common.pages.rules} />;
  if (bus !== undefined && name !== undefined) {
    const [id, key] = [{ bus, name }, `${bus}/${name}`];
    return tab === "edit" ? <SavedEditor key={key} id={id} /> : <Detail key={key} id={id} tab={tab} />;
  }
  return bus === "new" ? <NewEditor /> : <ListPage />;
}

function ListPage() {
  return (
    <Page title={common.pages.rules} note={t.listNote} actions={<NewRule primary bus={param("bus")} />}>
      <div class="contents roomy">
        <List />
      </div>
    </Page>
  );
}

function NewEditor() {
  const [bus, from, source] = [param("bus") || "default", param("from"), param("source")];
  if (from) return <SavedEditor key={`${bus}/${from}`} id={{ bus, name: from }} copies />;
  const tag = param("tags");
  const pattern = source ? { source: [source] } : tag ? { tags: [tag] } : tryParse(param("pattern"));
  const filter = isObject(pattern) ? { pattern } : {};
  const key = `new rule ${bus} ${source}${param("pattern")}${tag}${param("target")}`;
  const initial = { bus, ...filter, targets: [newTarget([], param("target") || "http")] };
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
