// Filters dead letters by topic, time and text.

import { Check, ChevronDown } from "lucide-preact";
import { get, Menu, shownName, useQuery } from "../kit";
import { FilterBox } from "../messages/FilterBox";
import { PeriodMenu } from "../messages/PeriodMenu";
import type { Consumer } from "./consumer";
import { readFilter, setFilter } from "./selection";
import { t } from "./texts";

/** `seen` are the topics of the dead letters that were listed. */
export function Filters({ consumer, seen, onRepeat }: { consumer: Consumer; seen: string[]; onRepeat: () => void }) {
  const { topic, period, q } = readFilter();
  const { kind, name } = consumer;
  const group = useQuery(
    kind === "group" ? name : null,
    (signal) => get("/v1/groups/{group}", { path: { group: name }, signal }),
    { refreshMs: 0 },
  );
  const subscribed = (group.data?.subscriptions ?? []).map((it) => it.topic).filter((it) => !it.startsWith("%RETRY%"));
  const topics = [...new Set(["", topic, ...seen, ...subscribed])].sort();
  const items = topics.map((it) => ({
    label: shownName(it) || t.allTopics,
    icon: it === topic ? Check : undefined,
    onClick: () => setFilter({ from: it }),
  }));
  return (
    <div class="row wrap dead-filters">
      {(topic || topics.length > 2) && (
        <div class="choices">
          <Menu items={items}>
            <span translate={topic ? false : undefined}>{shownName(topic) || t.allTopics}</span>
            <ChevronDown class="icon muted" aria-hidden="true" />
          </Menu>
        </div>
      )}
      <PeriodMenu period={period} onChange={(died) => setFilter({ died })} />
      <FilterBox label={t.filter} q={q} onChange={(match) => setFilter({ match })} onRepeat={onRepeat} />
    </div>
  );
}
