// The page `#/connections`, with the connections and the API destinations.

import { connections, destinations } from "./connections";
import { ResourcePage } from "./ResourcePage";

export default function ConnectionsPage() {
  return <ResourcePage resources={[connections, destinations]} />;
}
