// The state of a flow in a word.

import { Badge, Status } from "../kit";
import { translated } from "../texts/reports";
import type { FlowStatus } from "./model";
import { t } from "./texts";

export function FlowState({ status }: { status: FlowStatus | null | undefined }) {
  const state = status?.state ?? "starting";
  if (state === "running") return <Status tone="good">{t.states.running}</Status>;
  return (
    <Badge
      tone={state === "waiting" ? "bad" : state === "paused" ? "warn" : undefined}
      title={status?.waiting[0] && translated(status.waiting[0])}
    >
      {t.states[state]}
    </Badge>
  );
}
