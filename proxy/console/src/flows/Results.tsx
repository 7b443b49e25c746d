// The result of one step or target of a draft.

import { respelled } from "../editor/digits";
import { dataText } from "../editor/events";
import { type JsonObject, stringify } from "../editor/json";
import {
  type Choosing,
  EventView,
  Failure,
  Paged,
  RequestView,
  ResultHead,
  Strip,
  type TargetRequest,
} from "../editor/results";
import { Hint } from "../editor/Stage";
import { t as shared } from "../editor/texts";
import { Badge, Notice } from "../kit";
import { fatesOf, originOf, type Passage } from "./preview";
import { t } from "./texts";

interface Props extends Choosing {
  passage: Passage;
  source: readonly JsonObject[];
  /** For a target, the request of each event that it gets. */
  requests?: readonly TargetRequest[];
  isTarget?: boolean;
  /** Whether the step runs JavaScript. */
  isFunction?: boolean;
  isJoin?: boolean;
}

export function PassageResult({ passage, source, requests, isTarget, isFunction, isJoin, chosen, onChoose }: Props) {
  const { input, output, dead } = passage;
  if (input.length === 0 && output.length === 0)
    return <Hint>{source.length ? t.nothingArrives : shared.noSample}</Hint>;
  const fates = fatesOf(passage, source);
  const isChosen = (event: JsonObject) => !fates || originOf(event, source) === chosen;
  const shown = output.flatMap((event, at) => (isChosen(event) ? [{ event, request: requests?.[at] }] : []));
  const failure = dead.find(({ event }) => isChosen(event));
  const before = fates && input.find(isChosen);
  const digits = isFunction && before && respelled(before.data, shown[0]?.event.data);
  const failures = dead.length + (requests?.filter(({ error }) => error).length ?? 0);
  const title = (
    <>
      {isTarget ? shared.gets(output.length, input.length) : t.inAndOut(input.length, output.length)}{" "}
      {failures > 0 && <Badge tone="bad">{shared.failures(failures)}</Badge>}
    </>
  );
  const isSame = (event: JsonObject) =>
    !isTarget && before && stringify(event) === stringify(before) && dataText(event) !== "";
  return (
    <>
      <ResultHead title={title}>{fates && <Strip fates={fates} chosen={chosen} onChoose={onChoose} />}</ResultHead>
      {failure && <Failure reason={failure.reason} />}
      {digits && <Notice>{t.respells(...digits)}</Notice>}
      <Paged items={shown}>
        {({ event, request }) =>
          request ? (
            <RequestView request={request} />
          ) : isSame(event) ? (
            <Hint>{t.unchanged(chosen + 1)}</Hint>
          ) : (
            <EventView event={event} before={before} />
          )
        }
      </Paged>
      {fates?.[chosen] === "dropped" && (
        <Hint>{(isTarget ? shared.notForTarget : isJoin ? t.notJoined : t.dropped)(chosen + 1)}</Hint>
      )}
      {fates?.[chosen] === "absent" && <Hint>{t.removedEarlier(chosen + 1)}</Hint>}
    </>
  );
}
