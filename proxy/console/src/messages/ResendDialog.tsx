// Delivers a stored message again to one group.
import { useState } from "preact/hooks";
import { ActionDialog, Field, ferromq, Loaded, post, Select, shownName, toast, useGet } from "../kit";
import type { Message } from "./message";
import { t } from "./texts";

/** `original` is the topic that the groups consume. It differs from the topic of a retry or a dead letter. */
export function ResendDialog(props: { message: Message; original: string; onClose: () => void }) {
  const { topic, position } = props.message;
  const groups = useGet("/v1/topics/{topic}/groups", { path: { topic: props.original }, query: { limit: 1000 } });
  const names = (groups.data?.items ?? []).filter((it) => !it.system).map((it) => it.name);
  const [chosen, setChosen] = useState("");
  const group = chosen || (names.length === 1 && names[0]) || "";
  const run = (dryRun?: boolean) =>
    post("/v1/groups/{group}/resend", { path: { group }, query: { dryRun }, body: { topic, id: position } });
  return (
    <ActionDialog
      title={t.resendTitle}
      action={t.send}
      needs={group ? ["Update", `Group:${group}`] : undefined}
      dryRun={{ key: group || null, load: () => run(true), show: () => <p>{t.willResend(shownName(group))}</p> }}
      run={() => run()}
      command={group ? ferromq("message resend", [topic, position], { group }) : undefined}
      onDone={({ unconfirmed }) =>
        unconfirmed ? toast(t.unconfirmed(1), { tone: "warn" }) : toast(t.resent(shownName(group)))
      }
      onClose={props.onClose}
    >
      <p>{t.resendHint}</p>
      <Loaded query={groups} rows={1}>
        {() =>
          names.length === 0 ? (
            <p class="muted">{t.noGroup}</p>
          ) : (
            <Field label={t.group}>
              <Select
                value={group}
                onChange={setChosen}
                options={[["", t.chooseGroup], ...names.map((name) => [name, shownName(name)] as const)]}
              />
            </Field>
          )
        }
      </Loaded>
    </ActionDialog>
  );
}
