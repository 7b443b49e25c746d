// Removes the messages of a topic after showing what would be lost.
import { groupLabel, isPrivateCopy } from "../groups/owner";
import { ActionDialog, ferromq, format, Notice, post, type Schema, toast } from "../kit";
import { isReceiving, planPurge } from "./deletion";
import { useHazards } from "./hazards";
import { t } from "./texts";

const NAMES_MAX = 10;

export function PurgeTopic({ name, ...props }: { name: string; onDone: () => void; onClose: () => void }) {
  const hazards = useHazards();
  return (
    <ActionDialog
      title={t.purgeTitle(name)}
      action={t.purgeAction}
      confirmName={name}
      command={ferromq("topic purge", [name])}
      dryRun={{
        key: name,
        load: (signal) => planPurge(name, signal),
        show: ({ plan, topic }) => (
          <div class="stack">
            <div>
              <b>{t.purges(plan.messages)}</b>
              <p translate={false}>{unreadText(plan)}</p>
            </div>
            {isReceiving(topic) && <Notice tone="warn">{t.purgesLater}</Notice>}
            {hazards.show({ plan })}
          </div>
        ),
        refuses: hazards.refuses,
      }}
      run={() => post("/v1/topics/{topic}/purge", { path: { topic: name }, query: { force: hazards.force } })}
      onDone={({ messages }) => {
        toast(t.purged(messages, name));
        props.onDone();
      }}
      onClose={props.onClose}
    >
      <p>{t.purgeNote}</p>
    </ActionDialog>
  );
}

/** Names the groups that lose messages. It is empty if there are none. */
export function unreadText({ unread, groupCount }: Schema<"TopicPurged">): string {
  const groups = Object.entries(unread).filter(([name]) => !isPrivateCopy(name));
  const count = groupCount - (Object.keys(unread).length - groups.length);
  const names = groups.slice(0, NAMES_MAX).map(([name, lag]) => `${groupLabel(name)} (${format.count(lag)})`);
  return count > 0 ? t.unreadBy(count, format.list(names) + (count > names.length ? " …" : "")) : "";
}
