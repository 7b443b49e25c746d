// Describes a recorded change in a few words, for the marks of a plot and the list of changes.
import { t } from "../texts";

/** The server records a remoting request by its name, and an HTTP request by its method and path. */
const OPERATIONS: [RegExp, keyof typeof t.operations][] = [
  [
    /^(InvokeBrokerToResetOffset|UpdateConsumerOffset|CloneGroupOffset)$|^POST \/v1\/(groups|flows)\/[^/]+\/reset$/,
    "reset",
  ],
  [/^POST .*\/(pause|disable)$/, "paused"],
  [/^POST .*\/(resume|enable)$/, "resumed"],
  [/^POST .*\/drain$/, "drained"],
  [/^POST .*\/elect$/, "elected"],
  [/^PurgeTopic$|^POST \/v1\/topics\/[^/]+\/purge$/, "purged"],
  [/^(SettleDeadLetters|RejectMessage)$|^POST .*\/(redrive|reject|purge|purge-dead-letters)$/, "deadLetters"],
  [/^Delete(Topic|SubscriptionGroup|User)|^DELETE /, "deleted"],
  [/^Update(Static)?Topic|^PUT \/v1\/topics\/[^/]+$/, "topic"],
  [/^UpdateSubscriptionGroup|^PUT \/v1\/groups\/[^/]+$/, "group"],
  [/^UpdateBrokerConfig$|^PUT \/v1\/brokers\//, "setting"],
  [/^PUT \/v1\/buses\/[^/]+\/rules\//, "rule"],
  [/^(PUT|POST) \/v1\/flows(\/[^/]+)?$/, "flow"],
  [/^(PUT|POST) \/v1\/mirrors(\/[^/]+)?$/, "mirror"],
  [/^POST \/v1\/groups\/[^/]+\/resend$/, "resent"],
  [/^Auth(Create|Update)(User|Acl)$|^PUT \/v1\/users\//, "user"],
  [/^ReplaceRole$|^PUT \/v1\/roles\//, "role"],
  [/^POST \/v1\/mirrors\/[^/]+\/promote$/, "promoted"],
  [/^POST \/v1\/mirrors\/[^/]+\/failover$/, "failedOver"],
  [/^POST \/v1\/mirrors\/[^/]+\/restart$/, "resumed"],
  [/^POST \/v1\/mirrors\/[^/]+\/skip-gap$/, "gapSkipped"],
];

/** The parts of a user that a request to a broker changes, by its operation and its details. */
const USER_PARTS: [RegExp, keyof typeof t.operations][] = [
  [/^AuthCreateUser /, "userCreated"],
  [/^AuthUpdateUser .*password=/, "password"],
  [/^AuthUpdateUser .*userStatus=disable/, "userDisabled"],
  [/^AuthUpdateUser .*userStatus=enable/, "userEnabled"],
  [/^AuthUpdateUser .*userType=/, "userType"],
  [/^Auth(Create|Update|Delete)Acl /, "permissions"],
];

/** `requests` are the requests to brokers of which the change consists. */
export function changeLabel(operation: string, requests: { operation: string; object: string }[] = []): string {
  const parts = USER_PARTS.filter(([pattern]) => requests.some((it) => pattern.test(`${it.operation} ${it.object}`)));
  if (parts.length > 0) return parts.map(([, part]) => t.operations[part]).join(" · ");
  return t.operations[OPERATIONS.find(([pattern]) => pattern.test(operation))?.[1] ?? "other"];
}
