// The pages below `#/flows`.

import { BridgeOff } from "../editor/BridgeOff";
import { type JsonObject, put } from "../editor/json";
import { newTarget } from "../editor/Target";
import { common, href, Loaded, Page, type PageProps, param, session, useQuery } from "../kit";
import { Detail } from "./Detail";
import Editor from "./Editor";
import { List } from "./List";
import { loadFlow } from "./model";

export default function Flows({ path: [name, tab] }: PageProps) {
  if (!session.value?.features.flows) return <BridgeOff title={common.pages.flows} />;
  if (name === undefined) return <List />;
  if (name === "new" && tab === undefined) {
    const [from, topic, bus] = [param("from"), param("topic"), param("bus")];
    if (from) return <SavedEditor key={`copy ${from}`} name={from} copies />;
    const [type, target] = [param("source") || "rocketmq", param("target") || "rocketmq"];
    const source = bus ? { type: "bus", config: { bus } } : { type, config: { topic: topic || undefined } };
    const key = `new flow ${topic} ${bus} ${type} ${target}`;
    return <Editor key={key} draftKey={key} initial={{ source, steps: [], targets: [newTarget([], target)] }} />;
  }
  return tab === "edit" ? <SavedEditor key={name} name={name} /> : <Detail key={name} name={name} tab={tab} />;
}

function SavedEditor({ name, copies }: { name: string; copies?: boolean }) {
  const query = useQuery(name, (signal) => loadFlow(name, signal), {
    refreshMs: 0,
  });
  const flow = query.data;
  if (!flow) {
    return (
      <Page title={name} parent={{ label: common.pages.flows, href: href(["flows"]) }}>
        <Loaded query={query}>{() => null}</Loaded>
      </Page>
    );
  }
  const draftKey = `${copies ? "copy of" : "flow"} ${flow.id} ${flow.revision}`;
  if (!copies) return <Editor draftKey={draftKey} initial={flow.definition} saved={flow} />;
  // Two flows must not share a consumer group.
  const copy = put({ ...flow.definition, name: `${name}-copy` }, ["source", "config", "group"], undefined);
  return <Editor draftKey={draftKey} initial={copy as JsonObject} />;
}
