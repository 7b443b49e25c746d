// Deletes a consumer group after showing what would be lost.
import { ActionDialog, del, ferromq, go, href, type Schema, shownName, toast } from "../kit";
import { forgetReset } from "./resets";
import { t } from "./texts";

export function DeleteGroup({ name, onClose }: { name: string; onClose: () => void }) {
  const path = { group: name };
  return (
    <ActionDialog
      title={t.deleteTitle(shownName(name))}
      action={t.deleteAction}
      confirmName={shownName(name)}
      command={ferromq("group delete", [name])}
      dryRun={{
        key: name,
        load: (signal) => del("/v1/groups/{group}", { path, query: { dryRun: true }, signal }),
        show: Loss,
      }}
      run={() => del("/v1/groups/{group}", { path })}
      onDone={() => {
        forgetReset(name);
        toast(t.deleted(shownName(name)));
        go(href(["groups"]), { replace: true });
      }}
      onClose={onClose}
    />
  );
}

function Loss({ lag, members, deadLetters }: Schema<"GroupDeleted">) {
  return (
    <>
      <p>
        <b>{t.deletes(lag)}</b>
      </p>
      {members > 0 && <p class="warn">{t.stillConnected(members)}</p>}
      {deadLetters > 0 && <p>{t.lettersStay(deadLetters)}</p>}
    </>
  );
}
