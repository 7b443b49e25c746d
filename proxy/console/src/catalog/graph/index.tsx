// The page `#/graph`. The parameter `focus` limits it to the surroundings of one node.
import { common, Page, param } from "../../kit";
import { t } from "../texts";
import { ClusterView, FocusView } from "./GraphView";

export default function GraphPage() {
  const focus = param("focus");
  return (
    <Page title={common.pages.graph} note={t.graphPageNote}>
      {focus ? <FocusView focus={focus} /> : <ClusterView />}
    </Page>
  );
}
