// Deletes a topic after showing what would be lost.
import { groupLabel, isPrivateCopy } from "../groups/owner";
import { ActionDialog, del, ferromq, format, go, href, Notice, type Schema, toast } from "../kit";
import { isReceiving, planDeletion } from "./deletion";
import { lastReceivedMs } from "./figures";
import { useHazards } from "./hazards";
import { t } from "./texts";

const NAMES_MAX = 10;

export function DeleteTopic({ name, onClose }: { name: string; onClose: () => void }) {
  const path = { topic: name };
  const hazards = useHazards();
  return (
    <ActionDialog
      title={t.deleteTitle(name)}
      action={t.deleteAction}
      confirmName={name}
      command={ferromq("topic delete", [name])}
      dryRun={{
        key: name,
        load: (signal) => planDeletion(name, signal),
        show: ({ plan, topic }) => (
          <div class="stack">
            <div>
              <Loss {...plan} />
            </div>
            {isReceiving(topic) && (
              <Notice tone="warn">{t.stillReceives(format.relative(lastReceivedMs(topic)))}</Notice>
            )}
            {hazards.show({ plan })}
          </div>
        ),
        refuses: hazards.refuses,
      }}
      run={() => del("/v1/topics/{topic}", { path, query: { force: hazards.force } })}
      onDone={() => {
        toast(t.deleted(name));
        go(href(["topics"]), { replace: true });
      }}
      onClose={onClose}
    />
  );
}

function Loss({ messages, queues, ...plan }: Schema<"TopicDeleted">) {
  const groups = plan.groups.filter((name) => !isPrivateCopy(name));
  const groupCount = plan.groupCount - (plan.groups.length - groups.length);
  return (
    <>
      <p>
        <b>{t.deletes(messages, queues)}</b>
      </p>
      <p>
        {t.deletedOn} <span translate={false}>{format.list(plan.brokers)}</span>
      </p>
      <p>
        {t.consumedBy(groupCount)}{" "}
        <span translate={false}>
          {format.list(groups.slice(0, NAMES_MAX).map(groupLabel))}
          {groupCount > Math.min(groups.length, NAMES_MAX) && " …"}
        </span>
      </p>
    </>
  );
}
