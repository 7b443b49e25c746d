// Saves the selected dead letters as a file.

import { downloadUrl } from "../body/download";
import { ActionDialog, apiUrl, curl, shell, shownName } from "../kit";
import { type Consumer, listRequest, loadLetters } from "./consumer";
import type { Selection } from "./selection";
import { t } from "./texts";

export function ExportDialog(props: { consumer: Consumer; selection: Selection; onClose: () => void }) {
  const { consumer, selection } = props;
  const [list, request] = listRequest({ ...consumer, name: shownName(consumer.name) }, selection);
  const [route, name] = [`${list}/export`, `${shownName(consumer.name)}-dead-letters.jsonl`];
  return (
    <ActionDialog
      title={t.exportTitle(shownName(consumer.name))}
      action={t.download}
      dryRun={{
        key: selection,
        load: (signal) => loadLetters(consumer, selection, { limit: 1 }, signal),
        show: ({ total }) => <p>{t.willExport(total)}</p>,
      }}
      run={async () => downloadUrl(apiUrl(route, request), name)}
      command={`${curl("GET", route, request)} ${shell("-o", name)}`}
      onClose={props.onClose}
    >
      <p>{consumer.kind === "group" ? t.exportNotes.messages : t.exportNotes.events}</p>
    </ActionDialog>
  );
}
