import type { Schema } from "../api/routes";
import { bytes, count, duration, plural, rate } from "../kit/format";

/** Returns a finding's title and evidence. `v` and `n` read one of its values as text and as a number. */
type Sentences = (v: (name: string) => string, n: (name: string) => number) => readonly [string, string];

const sentences: Record<Exclude<Schema<"FindingCode">, "other" | "diskSlow">, Sentences> & Record<string, Sentences> = {
  nameserverUnreachable: (v) => [`The nameserver ${v("address")} cannot be queried`, v("error")],
  nameserversDisagree: (v) => [
    "The nameservers list different brokers",
    `Unlike ${v("other")}, ${v("address")} lacks the master of ${v("brokers")}.`,
  ],
  noBrokers: (v) =>
    v("others")
      ? [`No broker of ${v("cluster")} is registered`, `The nameservers know only brokers of ${v("others")}.`]
      : ["No broker is registered", "Clients cannot send or receive until a broker registers with the nameservers."],
  brokerUnreachable: (v) =>
    v("waiting")
      ? [`The broker ${v("address")} of ${v("broker")} waits for a master`, v("error")]
      : [`The broker ${v("address")} of ${v("broker")} cannot be queried`, `Error: ${v("error")}`],
  loopbackAddress: (v) => [
    `${v("broker")} advertises a loopback address`,
    `Clients on other machines cannot reach ${v("address")}. Set brokerIP1.`,
  ],
  clockSkew: (v, n) => [
    `The clock of ${v("server") || v("broker")} differs`,
    `${v("address")} is ${duration(Math.abs(n("seconds")) * 1000)} ${n("seconds") < 0 ? "behind" : "ahead"}. Delayed messages and expiry depend on it.`,
  ],
  diskFilling: (v, n) => [
    `The disk of ${v("broker")} is ${count(n("percent"))}% full`,
    `${v("address")} refuses messages at ${count(n("limitPercent"))}%.`,
  ],
  retentionExceedsDisk: (v, n) => [
    `The retention of topics may fill the disk of ${v("broker")}`,
    `They keep ${bytes(n("bytes"))} on ${v("address")}, and ${bytes(n("expectedBytes"))} at the current rates. Sends are refused at ${bytes(n("limitBytes"))}. The largest are ${v("topics")}.`,
  ],
  retentionNotApplied: (v) => [
    `A stored retention of ${v("topic")} is not in effect`,
    `${v("setting")} deletes nothing until you agree to it.`,
  ],
  objectStoreFailing: (v) => [`${v("broker")} cannot use its object store`, v("error")],
  replicationFailing: (v) => [`Replication fails in ${v("broker")}`, `${v("address")}: ${v("error")}`],
  replicaOutOfSync: (v, n) =>
    v("address")
      ? [
          `The replica ${v("address")} of ${v("broker")} is gone`,
          "The controllers know it, but it is not registered with the nameserver.",
        ]
      : [
          `A replica of ${v("broker")} is out of sync`,
          Number.isFinite(n("lagBytes"))
            ? `${v("replica")} is ${bytes(n("lagBytes"))} behind its master.`
            : `${v("replica")} is not following its master.`,
        ],
  settingsDiffer: (v) => ["The brokers have different settings", `They differ in ${v("keys")}.`],
  noMaster: (v) => [
    `${v("broker")} has no master`,
    "Its queues accept no messages until a master is elected or started.",
  ],
  fewReplicas: (v, n) => [
    `${v("broker")} has too few replicas`,
    `It has ${plural(n("count"), "registered broker")}, so one failure can end its replication or its service.`,
  ],
  unflushedWithoutReplica: (v) => [
    `${v("broker")} has no replica and does not wait for its disk`,
    "A power cut can lose the newest acknowledged messages.",
  ],
  openCluster: (v) => [
    "The cluster has no access control",
    `Every client that reaches it from another machine can read and change everything on ${v("brokers")}.`,
  ],
  controllerUnreachable: (v) => [
    `The controller ${v("address")} does not answer`,
    "Electing a master needs a majority of the controllers.",
  ],
  proxyUnreachable: (v) => [`The proxy ${v("address")} does not answer`, `Error: ${v("error")}`],
  quotaFilling: (v) => [
    `${v("quota")} uses ${v("percent")}% of its storage`,
    "At 100%, its sends are refused. Purge or delete its topics, or raise the quota.",
  ],
  quotaWithoutTeam: (v) => [`The quota ${v("quota")} limits nothing`, "Its role is missing, or has no names."],
  levelNotRaised: (v) => [
    `The cluster has level ${v("level")} of ${v("newest")}`,
    `When all servers are upgraded and you no longer need a rollback, run: ${v("command")}`,
  ],
  levelNotSupported: (v) => [
    `The proxy ${v("proxy")} does not support cluster level ${v("level")}`,
    "It can misread what other servers store. Upgrade or stop it.",
  ],
  brokerDrained: (v) => [`${v("broker")} is drained`, "Producers send nothing to it until it is resumed."],
  sendsRefused: (v) => [`${v("broker")} refuses all messages`, `${v("address")}: ${v("error")}`],
  noWritableBroker: () => ["No broker accepts messages", "Every broker group is drained or read-only."],
  certificateExpiring: (v, n) => [
    `A certificate expires ${n("days") < 1 ? "within a day" : `in ${plural(n("days"), "day")}`}`,
    `${v("subject")}${v("file") && ` (${v("file")})`} is used by ${v("servers")}.`,
  ],
  certificateExpired: (v) => [
    "A certificate has expired",
    `${v("subject")}${v("file") && ` (${v("file")})`} is used by ${v("servers")}. Peers that verify it cannot connect.`,
  ],
  notChecked: (v) => [`Not checked: ${v("subject")}`, v("error")],
  tlsUnverified: (v) => ["TLS connections accept any server", `This applies to the connections from ${v("client")}.`],
  rulesMissing: () => ["The rules and flows are missing", "No running broker group stores them."],
  secretsUnsealed: (v) => ["Secrets are stored in plain text", `This applies to ${v("definitions")}.`],
  secretsOfOldKey: (v) => ["Secrets still need an old key", `This applies to ${v("definitions")}.`],
  secretsUnreadable: (v) => ["A proxy cannot read stored secrets", `It lacks the key of ${v("definitions")}.`],
  groupWithoutMembers: (v, n) =>
    v("topic")
      ? [
          `No consumer of ${v("group")} reads ${v("topic")}`,
          `The group has ${plural(n("lag"), "unread message")} there, and consumes other topics.`,
        ]
      : [`${v("group")} has no members`, `It has ${plural(n("lag"), "unread message")}, and no consumer is connected.`],
  groupFallingBehind: (v, n) => [
    `${v("group")} is falling behind`,
    `In the last minute, it read ${rate(n("rateOut"))} while ${rate(n("rateIn"))} arrived in ${v("topic")}. Its lag is ${plural(n("lag"), "message")}.`,
  ],
  groupStuck: (v, n) => [
    `${v("group")} has stopped in ${count(n("stuckQueues"))} of ${plural(n("queues"), "queue")}`,
    v("blocked") === "true" && n("attempts") > 1
      ? `One message of ${v("topic")} has been delivered ${count(n("attempts"))} times and holds up the messages behind it.`
      : v("blocked") === "true"
        ? `One message of ${v("topic")} has held up the messages behind it for ${duration(n("stuckMs"))}.`
        : `At the last check, the oldest unacknowledged message of ${v("topic")} was ${duration(n("waitMs"))} old.`,
  ],
  groupCannotRead: (v, n) => [
    `${v("group")} may not read ${v("topic")}`,
    `The settings of the topic, a broker or the group forbid it. The lag is ${plural(n("lag"), "message")}.`,
  ],
  groupLosingMessages: (v, n) => [
    `${v("group")} is about to lose unread messages`,
    `The oldest of ${plural(n("lag"), "message")} in ${v("topic")} is ${duration(n("waitMs"))} old and will soon expire.`,
  ],
  readerIdle: (v, n) => [
    `${v("reader")} is idle and has unread messages`,
    `${plural(n("lag"), "message")} in ${v("topic")} on ${v("broker")} can expire ${n("remainingMs") > 0 ? `in ${duration(n("remainingMs"))}` : "now"}, unless the reader continues.`,
  ],
  unreadMessagesDeleted: (v, n) => [
    `${v("reader")} has lost unread messages`,
    `Retention or a purge has deleted ${plural(n("count"), "message")} of ${v("topic")} on ${v("broker")}.`,
  ],
  subscriptionsDiffer: (v) => [
    `The members of ${v("group")} have different subscriptions`,
    "Messages can be skipped unless all members use the same topics and filters.",
  ],
  groupMixesProtocols: (v) => [
    `${v("group")} has both Kafka and RocketMQ consumers`,
    "Those of RocketMQ get no messages. Give the consumers of each protocol their own group.",
  ],
  groupUnordered: (v) => [
    `${v("group")} reads the FIFO topic ${v("topic")} without order`,
    "A later message can overtake one that has failed. Make the group ordered, and restart its consumers.",
  ],
  groupAwaitsTransaction: (v, n) => [
    `The Kafka transaction ${v("id")} holds the offsets of ${v("group")}`,
    `It has been open for ${duration(n("waitMs"))}. A consumer that starts reads nothing until it ends.`,
  ],
  transactionBlocked: (v) => [`The Kafka transaction ${v("id")} cannot complete`, v("error")],
  transactionLost: (v) => [`The Kafka transaction ${v("id")} has lost confirmed writes`, v("error")],
  transactionsDiscarded: (v, n) => [
    `${v("topic")} has ${plural(n("count"), "discarded transaction")}`,
    "No check had an outcome, so the messages were not delivered. Repair the producers, and restart the checks.",
  ],
  groupDeadLetters: (v, n) => [
    `${v("group")} gave up on ${plural(n("count"), "message")}`,
    "No delivery was acknowledged. They are kept as dead letters, which can be delivered again.",
  ],
  ruleDeadLetters: (v, n) => [
    `The rules of ${v("bus")} gave up on ${plural(n("count"), "event")}`,
    "A target did not accept them. They are kept as dead letters.",
  ],
  targetFailing: (v) => [
    `The rule ${v("rule")} cannot deliver to its target`,
    `The latest deliveries to “${v("target")}” failed: ${v("error")}`,
  ],
  flowBlocked: (v) => [`The flow ${v("flow")} is blocked`, v("error")],
  flowPaused: (v) => [`The flow ${v("flow")} is paused`, "It reads no events until it is resumed."],
  flowSourceLog: (v, n) => [
    `The flow ${v("flow")} is at risk at its database`,
    `It needs ${bytes(n("bytes"))} of the database's log, which can fill the disk or be deleted soon.`,
  ],
  flowUnassigned: (v) => [`The flow ${v("flow")} has not fully started`, "It has tasks that no proxy runs yet."],
  flowBehind: (v, n) => [
    `The flow ${v("flow")} is behind`,
    `Its oldest unread event has waited ${duration(n("waitMs"))}.`,
  ],
  flowDeadLetters: (v, n) => [
    `${v("flow")} gave up on ${plural(n("count"), "event")}`,
    "A step or a target rejected them. They are kept as dead letters.",
  ],
  mirrorBlocked: (v) => [`The mirror ${v("mirror")} is blocked`, v("error")],
  mirrorPaused: (v) => [`The mirror ${v("mirror")} is paused`, "It copies nothing until it is resumed."],
  mirrorUnassigned: (v) => [
    `The mirror ${v("mirror")} copies no topic yet`,
    "The mirror is starting, no topic matches, or no proxy runs it.",
  ],
  mirrorBehind: (v, n) => [
    `The mirror ${v("mirror")} is behind`,
    `The oldest message that it has not copied has waited ${duration(n("waitMs"))}.`,
  ],
  mirrorWarning: (v) => [`The mirror ${v("mirror")} has a warning`, v("error")],
};

export default sentences;
