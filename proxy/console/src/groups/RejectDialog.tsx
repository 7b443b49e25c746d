// Makes the message that blocks an ordered group a dead letter.
import { ActionDialog, ferromq, format, post, type Schema, shownName } from "../kit";
import { position } from "../messages/message";
import { t } from "./texts";

export function RejectDialog(props: { group: string; message: Schema<"UnackedMessage">; onClose: () => void }) {
  const { group, message } = props;
  const { topic, keys, id, offset } = message;
  const run = (dryRun?: boolean) =>
    post("/v1/groups/{group}/reject", { path: { group }, query: { dryRun }, body: { topic, id: position(message) } });
  return (
    <ActionDialog
      title={t.rejectTitle(keys || id || format.count(offset))}
      action={t.rejectAction}
      needs={["Update", `Group:${group}`]}
      dryRun={{ key: position(message), load: () => run(true), show: () => <p>{t.rejectEffect}</p> }}
      run={() => run()}
      command={ferromq("message reject", [topic, position(message)], { group })}
      onClose={props.onClose}
    >
      <p>{t.rejectText(shownName(group))}</p>
    </ActionDialog>
  );
}
