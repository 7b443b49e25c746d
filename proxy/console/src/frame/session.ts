// The signed-in user, and the actions that the user may take.
import { signal } from "@preact/signals";
import { storedName } from "../api/kafkaNames";
import { shownName } from "../api/names";
import type { Schema } from "../api/routes";
import { t } from "../texts";

export type Session = Schema<"Session">;

export const session = signal<Session | undefined>(undefined);

/**
 * An action and its resource, as in a policy: `["Update", "Topic:orders"]`. The resource `Cluster` is this cluster.
 * A kind without a name, such as `Topic` or `Topic:*`, stands for at least one resource of that kind.
 * `super` is a change that only a super user may make.
 */
export type Permission = readonly [action: string, resource: string] | "super";

/** The operations of Kafka's ACLs that an action needs, as in `protocol/auth/src/kafka.rs`. */
const KAFKA_OPERATIONS: Record<string, string[]> = {
  "Pub Topic": ["Write"],
  "Create Topic": ["Create", "Alter", "AlterConfigs"],
  "Update Topic": ["Alter", "AlterConfigs"],
  "Delete Topic": ["Delete"],
  "Create Group": ["AlterConfigs"],
  "Update Group": ["AlterConfigs"],
  "Delete Group": ["Delete"],
  "Update Cluster": ["Alter", "AlterConfigs"],
};

/** A permission must have all the operations that are needed. A denial applies if it has one of them. */
function aclApplies({ actions, allow }: Session["policies"][number], needed: string[]): boolean {
  const has = (operation: string) => actions.includes(`Kafka${operation}`);
  const allows = (operation: string) =>
    has(operation) || (operation === "Describe" && ["Read", "Write", "Delete", "Alter"].some(has));
  return has("All") || (allow ? needed.length > 0 && needed.every(allows) : needed.some(has));
}

/** Returns the reason why the user lacks a permission, or undefined. The server makes the binding check. */
export function refusal(permission: Permission): string | undefined {
  const current = session.value;
  if (!current) return undefined;
  const reads = permission !== "super" && ["Get", "List"].includes(permission[0]);
  if (current.readOnly && !reads) return t.readOnlyReason;
  if (current.superUser) return undefined;
  if (permission === "super") return t.needsSuper;
  const [action, given] = permission;
  // Without authorization, policies do not apply, and only super users make changes.
  if (!current.authorization) return ["Create", "Update", "Delete"].includes(action) ? t.needsSuper : undefined;
  const resource = given === "Cluster" ? `Cluster:${current.cluster}` : policyResource(given);
  const needed = reads ? ["Describe"] : (KAFKA_OPERATIONS[`${action} ${resource.split(":")[0]}`] ?? []);
  const entries = current.policies.filter(
    (entry) =>
      entry.actions.some((name) => ["all", action.toLowerCase(), reads && "view"].includes(name.toLowerCase())) ||
      aclApplies(entry, needed),
  );
  // The server lists the entries in the order in which they decide.
  const allowed = resource.includes(":")
    ? entries.find((entry) => covers(entry.resource, resource))?.allow
    : entries.some((entry) => entry.allow && covers(entry.resource.replace(/:.*/, ":*"), `${resource}:`));
  return allowed ? undefined : t.needs(action, resource.replace(/(?<=^(?:Topic|Group):).+/, shownName));
}

export const can = (permission: Permission) => refusal(permission) === undefined;

/** Whether permissions can hide objects from the user, so that an empty result does not prove that there are none. */
export const isLimited = (): boolean => Boolean(session.value?.authorization) && !session.value?.superUser;

/** Whether the user sees a resource, but not its messages. */
export function onlyViews(resource: string): boolean {
  const { superUser, authorization, policies = [] } = session.value ?? {};
  const entries = policies.filter((entry) => entry.allow && covers(entry.resource, policyResource(resource)));
  const has = (...names: string[]) => entries.some(({ actions }) => actions.some((name) => names.includes(name)));
  const sees = has("View") || entries.some((entry) => aclApplies(entry, ["Describe"]));
  return Boolean(authorization) && !superUser && sees && !has("All", "Get", "Sub", "KafkaAll", "KafkaRead");
}

/** Policies apply to stored names, and the policy of a group covers its retry topic. */
const policyResource = (resource: string) =>
  resource
    .replace(/(?<=^(?:Topic|Group):).+/, (name) => storedName(name).replaceAll(".", "%"))
    .replace(/^Topic:%RETRY%/, "Group:")
    .replace(/:\*?$/, "");

function covers(pattern: string, resource: string): boolean {
  const normal = (text: string) => text.replace(/^\w+:/, (kind) => kind.toLowerCase());
  const [wanted, name] = [normal(pattern), normal(resource)];
  return wanted.endsWith("*") ? name.startsWith(wanted.slice(0, -1)) : wanted === name;
}
