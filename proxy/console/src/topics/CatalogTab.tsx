// The tabs of a topic that show its entry in the catalogue. They load on demand.
import { About } from "../catalog/channels";
import type { Entry } from "../catalog/find";
import { FocusView } from "../catalog/graph/GraphView";
import { LoadedTab } from "../groups/cells";
import type { Query } from "../kit";
import { TopicSubjects } from "../subjects/TopicSubjects";

export default function CatalogTab({ topic, tab, entry }: { topic: string; tab: string; entry: Query<Entry> }) {
  if (tab === "about")
    return (
      <div class="contents roomy">
        <About query={entry} />
      </div>
    );
  return (
    <LoadedTab query={entry}>
      {({ channel }) =>
        tab === "graph" ? <FocusView focus={channel} isFixed /> : <TopicSubjects topic={topic} channel={channel} />
      }
    </LoadedTab>
  );
}
