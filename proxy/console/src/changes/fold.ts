// A change through the HTTP API is also recorded as the requests that the proxy sent to brokers. This joins the two.
import { storedName } from "../api/kafkaNames";
import { decode } from "../frame/segment";
import type { Schema } from "../kit";

type Change = Schema<"ClusterChange">;
export type Row = Change & { parts: Change[] };

/** The records have no common id. They belong together if they name the same object and end within this time. */
const SAME_CHANGE_MS = 2000;

/** Each HTTP request, with the name of its object as the first group, and the requests to brokers that it causes. */
const CAUSES: [http: RegExp, remoting: RegExp][] = [
  [/^PUT \/v1\/topics\/([^/]+)$/, /^Update(Static)?Topic/],
  [/^DELETE \/v1\/topics\/([^/]+)$/, /^DeleteTopic/],
  [/^POST \/v1\/topics\/([^/]+)\/purge$/, /^PurgeTopic$/],
  [/^(?:PUT|POST) \/v1\/groups\/([^/]+)(?:\/pause|\/resume)?$/, /^UpdateSubscriptionGroup/],
  [/^DELETE \/v1\/groups\/([^/]+)$/, /^DeleteSubscriptionGroup/],
  [/^POST \/v1\/groups\/([^/]+)\/reset$/, /^(InvokeBrokerToResetOffset|UpdateConsumerOffset)$/],
  [/^POST \/v1\/groups\/([^/]+)\/(?:redrive|purge-dead-letters)$/, /^SettleDeadLetters$/],
  [/^POST \/v1\/groups\/([^/]+)\/reject$/, /^RejectMessage$/],
  [/^PUT \/v1\/brokers\/[^/]+\/settings\/([^/]+)$/, /^UpdateBrokerConfig$/],
  [/^POST \/v1\/brokers\/([^/]+)\/(?:drain|resume)$/, /^(ApplyScalingChange|UpdateBrokerConfig)$/],
  [/^(?:PUT|DELETE) \/v1\/users\/([^/]+)/, /^(Auth)?(Create|Update|Delete)(User|Acl)$/],
  [/^(?:PUT|DELETE) \/v1\/roles\/([^/]+)/, /^ReplaceRole$/],
];

function causes(http: Change, part: Change): boolean {
  if (Math.abs(http.time - part.time) > SAME_CHANGE_MS || http.outcome !== part.outcome) return false;
  return CAUSES.some(([route, request]) => {
    const name = request.test(part.operation) && http.operation.match(route)?.[1];
    if (!name) return false;

    // The path has the name as its caller wrote it, and brokers get the stored one.
    const written = decode(name);
    const spellings = [written, storedName(written), written.replaceAll(".", "%"), written.replaceAll(".", "|")];
    return [...part.object.split(/[\s=,:]/), ...part.servers].some((one) => spellings.includes(one));
  });
}

/** Moves each request to a broker into the row of the nearest HTTP request that causes it. */
export function fold(changes: readonly Change[]): Row[] {
  const rows = changes.map((change): Row => ({ ...change, parts: [] }));
  return rows.filter((row) => {
    const distance = ({ time }: Change) => Math.abs(time - row.time);
    // A proxy records its request after the brokers have answered, so a later request is the more likely cause.
    const [cause] = rows
      .filter((other) => causes(other, row))
      .sort((a, b) => Number(a.time < row.time) - Number(b.time < row.time) || distance(a) - distance(b));
    cause?.parts.push(row);
    return !cause;
  });
}
