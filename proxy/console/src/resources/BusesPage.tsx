// The page `#/buses`, with the buses and their webhook sources.

import { buses } from "./buses";
import { ResourcePage } from "./ResourcePage";
import { webhooks } from "./webhooks";

export default function BusesPage() {
  return <ResourcePage resources={[buses, webhooks]} />;
}
