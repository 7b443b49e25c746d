// Redrives or purges dead letters, after showing how many.

import { useState } from "preact/hooks";
import { takeNotices } from "../api/notices";
import {
  ActionDialog,
  curl,
  ferromq,
  type Permission,
  type RequestOptions,
  type Schema,
  send,
  shownName,
  toast,
} from "../kit";
import { reportText } from "../texts/reports";
import { type Consumer, flagsOf, listRequest } from "./consumer";
import { Receiver, type Redirection } from "./Receiver";
import type { Selection } from "./selection";
import { t } from "./texts";

interface Props {
  consumer: Consumer;
  verb: "redrive" | "purge";
  selection: Selection;
  needs: Permission;
  onDone: () => void;
  onClose: () => void;
}

type Change = Pick<Schema<"DeadLetterChange">, "count" | "warnings"> & Partial<Schema<"SettledEvents">>;

function request({ consumer, verb, selection }: Props, to: Redirection): [string, RequestOptions] {
  const [list, options] = listRequest(consumer, {});
  const ofGroup = `/v1/groups/{name}/${verb === "purge" ? "purge-dead-letters" : verb}`;
  const query = { ...options.query, ...to };
  return [consumer.kind === "group" ? ofGroup : `${list}/${verb}`, { ...options, query, body: selection }];
}

async function run(props: Props, to: Redirection, dryRun?: boolean): Promise<Change> {
  const [route, options] = request(props, to);
  const answer = takeNotices(
    await (await send("POST", route, { ...options, query: { ...options.query, dryRun } })).json(),
  );
  const { warnings = [], losses, searched } = answer as Partial<Change>;
  if (losses?.length) warnings.push(t.overwritesChanges);
  if (searched != null) warnings.push(t.partlySearched(searched));
  return { ...answer, warnings };
}

function command(props: Props, to: Redirection): string {
  const { consumer, verb, selection } = props;
  const { ids, topic, q, fromMs, toMs } = selection;
  // The command line searches only for plain text.
  if (q) return curl("POST", ...request(props, to));
  const [since, until] = [fromMs, toMs].map((ms) => (ms === undefined ? ms : new Date(ms).toISOString()));
  const flags = { ...flagsOf(consumer), id: ids, topic, since, until };
  if (verb === "purge") return ferromq("dead purge", [], flags);
  return ferromq("dead redrive", [], { ...flags, "to-rule": to.toRule, "to-target": to.toTarget });
}

export function ChangeDialog(props: Props) {
  const { consumer, verb, selection } = props;
  const purges = verb === "purge";
  const [to, setTo] = useState<Redirection>({});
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
      title={(purges ? t.purgeTitle : t.redriveTitle)(shownName(consumer.name))}
      action={t[verb]}
      danger={purges}
      confirmName={purges && !selection.ids ? shownName(consumer.name) : undefined}
      needs={props.needs}
      dryRun={{ key: [verb, selection, to], load: () => run(props, to, true), show }}
      run={() => run(props, to)}
      command={command(props, to)}
      onDone={done}
      onClose={props.onClose}
    >
      <p>{purges ? t.purgeNote : t.redriveNotes[consumer.kind]}</p>
      {!purges && <Receiver consumer={consumer} value={to} onChange={setTo} />}
    </ActionDialog>
  );
}
