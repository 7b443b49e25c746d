// Aborts an open Kafka transaction after a dry run.
import { useState } from "preact/hooks";
import { ActionDialog, Button, ferromq, format, post, type Schema, shownName, toast } from "../kit";
import { t } from "./texts";

/** `beginMs` keeps the dialog from aborting a later transaction of the same producer. */
export function AbortButton(props: { id: string; beginMs: number; topic: string }) {
  const [chosen, setChosen] = useState<typeof props>();
  return (
    <>
      <Button compact needs={["Update", `Topic:${props.topic}`]} onClick={() => setChosen(props)}>
        {t.abort}
      </Button>
      {chosen && (
        <ActionDialog
          danger
          title={t.abortTitle(chosen.id)}
          action={t.abort}
          command={ferromq("message transaction abort", [chosen.id])}
          dryRun={{
            key: chosen,
            load: (signal) => post("/v1/transactions/abort", { query: { ...chosen, dryRun: true }, signal }),
            show: Plan,
          }}
          run={() => post("/v1/transactions/abort", { query: chosen })}
          onDone={() => toast(t.aborted(chosen.id))}
          onClose={() => setChosen(undefined)}
        >
          <p>{t.abortHint}</p>
        </ActionDialog>
      )}
    </>
  );
}

function Plan({ topics, groups }: Schema<"TransactionAborted">) {
  return (
    <>
      <p>{t.willAbort(format.list(topics.map(shownName)))}</p>
      {groups.length > 0 && <p>{t.willRelease(format.list(groups.map(shownName)))}</p>}
    </>
  );
}
