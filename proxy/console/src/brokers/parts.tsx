// The types and small marks that the list and the page of a broker group share.
import { type Answer, Badge, Meter, Status } from "../kit";
import { t } from "./texts";

export type Group = Answer<"/v1/brokers/{broker}">;
export type Replica = Group["replicas"][number];

export const masterOf = (group: Group) => group.replicas.find((replica) => replica.master);

export function GroupState({ group }: { group: Group }) {
  const { state } = group;
  if (masterOf(group)?.error) return <Badge tone="bad">{t.unreachable}</Badge>;
  if (masterOf(group)?.refusing) return <Badge tone="bad">{t.refusing}</Badge>;
  if (state === "ok") return <Status tone="good">{t.states.ok}</Status>;
  return <Badge tone={state === "noMaster" ? "bad" : "warn"}>{t.states[state]}</Badge>;
}

export function Disk({ share }: { share: number | null | undefined }) {
  return <Meter share={share} tone={(share ?? 0) >= 0.9 ? "bad" : (share ?? 0) >= 0.8 ? "warn" : undefined} />;
}
