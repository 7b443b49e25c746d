// Redrives or purges dead letters, after showing how many.

import { ActionDialog, curl, ferromq, type Permission, post, type Schema, toast } from "../kit";
import { reportText } from "../texts/reports";
import type { Consumer } from "./consumer";
import type { Selection } from "./selection";
import { t } from "./texts";

interface Props {
  consumer: Consumer;
  verb: "redrive" | "purge";
  /** The dead letters of a rule or a flow can only be redriven all together. */
  selection: Selection;
  needs: Permission;
  onDone: () => void;
  onClose: () => void;
}

type Change = Pick<Schema<"DeadLetterChange">, "count" | "warnings"> & { failed?: number; late?: number };

const ROUTES = { redrive: "/v1/groups/{group}/redrive", purge: "/v1/groups/{group}/purge-dead-letters" } as const;

async function run(
  { consumer: { kind, name, bus, target }, verb, selection }: Props,
  dryRun?: boolean,
): Promise<Change> {
  if (kind === "group") {
    return post(ROUTES[verb], { path: { group: name }, query: { dryRun }, body: selection });
  }
  if (kind === "flow") {
    const answer = await post("/v1/flows/{flow}/redrive", { path: { flow: name }, query: { dryRun } });
    return { ...answer, count: answer.redriven, warnings: answer.losses?.length ? [t.overwritesChanges] : [] };
  }
  const { redriven } = await post("/v1/buses/{bus}/redrive", {
    path: { bus: bus ?? "" },
    query: { rule: name, target: target ?? undefined, dryRun },
  });
  return { count: redriven, warnings: [] };
}

function command({ consumer: { kind, name, bus, target }, verb, selection }: Props): string {
  if (kind === "flow") return ferromq("flow redrive", [name]);
  if (kind === "rule") return ferromq("event redrive", [], { bus, rule: name, target });
  const { ids, topic, q, fromMs, toMs } = selection;
  // The command line searches only for plain text.
  if (q) return curl("POST", ROUTES[verb], { path: { group: name }, body: selection });
  const [since, until] = [fromMs, toMs].map((ms) => (ms === undefined ? ms : new Date(ms).toISOString()));
  return ferromq(verb === "purge" ? "group purge-dead" : "group redrive", [name], { id: ids, topic, since, until });
}

export function ChangeDialog(props: Props) {
  const { consumer, verb, selection } = props;
  const purges = verb === "purge";
  const show = ({ count, warnings }: Change) => (
    <>
      <p>{(purges ? t.willPurge : t.willRedrive)(count)}</p>
      {warnings.map((warning) => (
        <p key={warning} class="warn" translate={false}>
          {reportText(warning)}
        </p>
      ))}
    </>
  );
  const done = ({ count, warnings, failed, late }: Change) => {
    if (failed) toast(t.failedAgain(count, failed), { tone: "warn" });
    else toast((purges ? t.purged : t.redriven)(count));
    if (late) toast(t.stillLate(late), { tone: "warn" });
    for (const warning of warnings) toast(reportText(warning), { tone: "warn" });
    props.onDone();
  };
  return (
    <ActionDialog
      title={(purges ? t.purgeTitle : t.redriveTitle)(consumer.name)}
      action={t[verb]}
      danger={purges}
      confirmName={purges && !selection.ids ? consumer.name : undefined}
      needs={props.needs}
      dryRun={{ key: [verb, selection], load: () => run(props, true), show }}
      run={() => run(props)}
      command={command(props)}
      onDone={done}
      onClose={props.onClose}
    >
      <p>{purges ? t.purgeNote : t.redriveNotes[consumer.kind]}</p>
    </ActionDialog>
  );
}
