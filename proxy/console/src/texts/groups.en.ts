import { count, plural } from "../kit/format";

const messages = (n: number) => plural(n, "message");

/** The values that the sentences about the cause of a lag can use. */
interface Evidence {
  topic: string;
  queue: string;
  queueLag: number;
  lag: number;
  attempts: number;
  retries: number;
  /** A consumer is known to fail or hang on the message, which holds up others. */
  blocks: boolean;
  isShareGroup: boolean;
  /** The time for which the queue has not advanced. It is empty if the queue is not stuck. */
  stuck: string;
  held: string;
  sinceReset: string;
  /** The id and the age of the oldest Kafka transaction that holds offsets in the topic. */
  transaction: string;
  open: string;
  client: string;
  rateIn: string;
  rateOut: string;
}

type Explanation = (evidence: Evidence) => [title: string, text: string];

const causes = {
  paused: ({ lag }) => [
    "The group is paused",
    `It receives no messages until you resume it. Its lag is ${messages(lag)}.`,
  ],
  unreadable: ({ topic }) => [
    `The topic ${topic} cannot be read`,
    "The access setting of the topic, of the group or of a broker forbids reading. Allow reading again.",
  ],
  noMembers: ({ topic, lag }) => [
    `No consumer of this group reads ${topic}`,
    `The lag in this topic is ${messages(lag)}. Start a consumer if they are needed.`,
  ],
  failingMessage: ({ queue, attempts, retries }) => [
    `A failing message blocks ${queue}`,
    `It has been delivered ${plural(attempts, "time")} without an acknowledgement. Delivery is ordered, so the later messages of its message group wait, or those of its queue if it has none. Look for its error in the consumer's log. The group's limit is ${plural(retries, "retry", "retries")}.`,
  ],
  unacknowledgedMessage: ({ queue, stuck, held, client, blocks }) =>
    !blocks
      ? [
          `A message in ${queue} is not acknowledged`,
          `${stuck ? `It was delivered, and the committed offset has not advanced for ${stuck}` : `It was last delivered or postponed ${held} ago`}. The consumer may be busy with other messages, hang, or fail on this one. Check its log, because retries inside a client are not counted here.`,
        ]
      : [
          `An unacknowledged message blocks ${queue}`,
          `${client ? `The consumer ${client}` : "A consumer"} reports that it works on it, and the queue has not advanced for ${stuck}. Check whether the consumer hangs or keeps failing, or skip the message.`,
        ],
  subscriptionsDiffer: ({ queue }) => [
    "The members have different subscriptions",
    `A member that does not subscribe to the topic may have been assigned ${queue}. Give all members the same subscriptions, or use separate groups.`,
  ],
  notReceiving: ({ queue, stuck, client }) => [
    `No consumer receives the waiting messages of ${queue}`,
    `Consumers are connected, but the queue has not advanced for ${stuck}. Check whether ${client ? `the consumer ${client}` : "a consumer"} is suspended, is throttled or hangs.`,
  ],
  retries: ({ isShareGroup }) => [
    "Messages are delivered repeatedly without an acknowledgement",
    `They block no other messages. Look for errors in the consumer's log, and check whether it needs more than the ${isShareGroup ? "lock duration" : "invisible time"}.`,
  ],
  unevenQueues: ({ queue, queueLag, lag }) => [
    `Most of the lag is in ${queue}`,
    `It holds ${count(queueLag)} of ${messages(lag)}, and only one consumer can read it at a time. Check for a frequent order key or one slow member.`,
  ],
  slowConsumers: ({ rateIn, rateOut }) => [
    "Deliveries do not outpace new messages",
    `In the last minute, messages arrived at ${rateIn} and were delivered at ${rateOut}. If the lag does not shrink, add consumers or make them faster.`,
  ],
  backlog: ({ rateIn, rateOut }) => [
    "The consumers are working through a backlog",
    `In the last minute, messages arrived at ${rateIn} and were delivered at ${rateOut}.`,
  ],
  inFlight: () => [
    "The whole lag is in flight",
    "These messages count as delivered and are not acknowledged yet. None of them is known to be overdue.",
  ],
  offsetsReset: ({ topic, sinceReset }) => [
    `The offsets in ${topic} were reset ${sinceReset} ago`,
    "Consumers of RocketMQ 4.x need about half a minute to continue from the new offsets. If the lag does not shrink then, check the consumers.",
  ],
  openTransaction: ({ topic, transaction, open }) => [
    `The open transaction ${transaction} holds the offsets in ${topic}`,
    `It began ${open} ago, and a consumer that starts reads nothing until it ends. If its producer has stopped, abort it or wait for its timeout.`,
  ],
} satisfies Record<string, Explanation>;

export default {
  group: "Group",
  name: "Name",
  topic: "Topic",
  topics: "Topics",
  filter: "Filter",
  member: "Member",
  members: "Members",
  rate: "Rate",
  inFlight: "In flight",
  lag: "Lag",
  wait: "Wait",
  lastHour: "Last hour",
  state: "State",
  queue: "Queue",
  partition: "Partition",
  offset: "Offset",
  states: {
    stuck: "Stuck",
    noMembers: "No members",
    fallingBehind: "Falling behind",
    paused: "Paused",
    retrying: "Retrying",
    behind: "Behind",
    catchingUp: "Catching up",
    subscriptionsDiffer: "Subscriptions differ",
    keepsUp: "Keeps up",
    broadcasting: "Broadcasting",
    idle: "Idle",
    unknown: "Unknown",
  },
  stuckIn: (n: number) => `Stuck in ${plural(n, "queue")}`,
  stuck: (n: number) => `${count(n)} stuck`,
  catchesUp: (time: string) => `Catches up in ${time}`,
  estimated: "This is an estimate, because the group's filter was not applied to every message.",
  differ: "Subscriptions differ",
  ordered: "Ordered",
  system: "System",
  kafkaTypes: { classic: "Kafka classic", consumer: "Kafka consumer", share: "Kafka share" },

  filterGroups: "Filter groups by name",
  allStates: "All states",
  withSystem: "Show system groups",
  none: "The consumers of a group share the messages of its topics. This cluster has no groups yet.",
  noneInState: (state: string) => `No group is in the state “${state}”.`,
  showAll: "Show all groups",
  noSuchGroup: (name: string) => `The group ${name} does not exist.`,

  tabs: {
    overview: "Overview",
    queues: "Queues",
    members: "Members",
    instances: "Instances",
    "in-flight": "In flight",
    settings: "Settings",
  },
  consumes: (topics: string) => `Consumes ${topics}`,
  consumesMany: (n: number) => `Consumes ${plural(n, "topic")}`,
  consumesNone: "Consumes no topic yet",
  memberCount: (n: number) => plural(n, "member"),
  lastAdvanced: (when: string) => `last advanced ${when}`,
  owners: {
    rule: (name: string) => `Rule ${name}`,
    flow: (name: string) => `Flow ${name}`,
    bus: (name: string) => `Rules of the bus ${name}`,
    replay: (name: string) => `Replay ${name}`,
  },
  ownedBy: (owner: string) => `This group has no consumers of its own. It stores the position of: ${owner}.`,
  openOwner: "Open it",
  reserved: "This group belongs to the brokers, a rule or a flow, so it cannot be changed here.",
  limited: (brokers: string) => `Some figures need a current FerroMQ broker, so they are unknown for ${brokers}.`,
  pause: "Pause",
  resume: "Resume",
  pauseHint: "Pausing stops delivery to all members. Messages wait in their topics.",
  resumeHint: "Resuming delivers the messages that have waited.",
  pausedNow: (name: string) => `The group ${name} was paused.`,
  resumed: (name: string) => `The group ${name} was resumed.`,
  deadLetters: "Dead letters",
  deadRetention: "Retention of dead letters",

  why: "Cause of the lag",
  causes: causes as Record<keyof typeof causes, Explanation>,
  queueName: (queue: number, topic: string, broker: string) => `queue ${queue} of ${topic} on ${broker}`,
  someQueue: "a queue",
  openTab: { members: "Show the members", queues: "Show the queues", "in-flight": "Show all of them" },
  openTopicSettings: "Open the topic's settings",
  openMessage: "Open the message",
  atOffset: (offset: string) => `offset ${offset}`,
  storedAgo: (when: string) => `stored ${when}`,
  nextAttempt: (when: string) => `visible again ${when}`,
  attemptCount: (n: number) => plural(n, "delivery", "deliveries"),
  deletedUnread: (n: number) => `Retention has deleted ${messages(n)} that this group had not consumed.`,
  expires: (time: string) => `Retention may delete the oldest unread message in ${time}.`,
  expired: "Retention may delete the oldest unread message at any time now.",
  differText: "The members have different subscriptions, so a message can wait for the few that select it.",
  compareMembers: "Compare them",
  broadcasting: "Each member receives all messages and keeps its own offsets, so the brokers do not know the lag.",
  lagOfSlowest: "Each instance receives all messages. The group's offsets follow the slowest instance.",
  showInstances: "Show the instances",
  hadDeadLetters: (n: number, when: string) => `This group has given up on ${messages(n)}, most recently ${when}.`,
  openDeadLetters: "Open the dead letters",

  messages: "messages",
  estimate: "messages, estimated",
  unacknowledged: "messages to consume",
  byOffsets: (n: number) => `${count(n)} by committed offsets`,
  ofOldest: "of the oldest message",
  noWait: "no message is waiting",
  timeToCatchUp: "Time to catch up",
  atCurrentRates: "at the current rates",
  notShrinking: "the rates give no estimate",
  noBacklog: "there is no backlog",
  onlyRecent: "only recent messages wait",
  delivered: "Delivered",
  perSecond: "messages per second",
  arriving: (rate: string) => `${rate} arrive; 1-minute averages`,
  awaitingAck: "delivered, not acknowledged",
  retryingCount: (n: number) => `${count(n)} delivered more than once`,
  subscriptions: "Subscriptions",
  noSubscriptions: "A topic appears here when a consumer of this group starts to read it.",
  otherTopics: "Other topics",
  mode: "Consumption",
  modes: { pop: "By message (pop)", pull: "By queue (pull)", retry: "Retries" },
  unreadable: "Reading is forbidden",

  committed: "Committed offset",
  end: "End offset",
  advanced: "Last advanced",
  stuckFor: (time: string) => `Stuck for ${time}`,
  noQueues: "Queues appear here when a consumer of this group starts to read.",
  client: "Client",
  address: "Address",
  sdk: "SDK",
  differs: "Differs",
  noMembers: "No consumer is connected. Consumers that use plain HTTP are not listed.",
  user: "User",
  instance: "Instance",
  absent: "Absent for",
  filterInstances: "Filter by instance or topic",
  noInstances: "An instance appears here when a consumer of this group connects.",
  filterInFlight: "Filter by key, id or topic",
  message: "Message",
  attempts: "Deliveries",
  stored: "Stored",
  visibleAgain: "Visible again",
  noneInFlight:
    "No message is listed. Brokers track single messages only for consumers that pop, such as gRPC, HTTP and Kafka's share consumers.",

  delivery: "Delivery",
  enabled: "Enabled",
  order: "Order",
  inOrder: "In order; a failing message blocks those behind it",
  anyOrder: "Concurrent, in no fixed order",
  retries: "Retries",
  retriesText: (n: number) => `${count(n)}, then a message becomes a dead letter`,
  retriesHint: "After this many retries, a failing message becomes a dead letter.",
  model: "Message model",
  models: { clustering: "Clustering", broadcasting: "Broadcasting" },
  modelHints: {
    clustering: "Each message goes to one consumer.",
    broadcasting: "Each message goes to every instance.",
  },
  instanceExpiry: "Instance expiry",
  instanceExpiryHint: "An absent instance keeps its position for this time, from 10s to 7d.",
  durationProblem: "Enter a duration above 0 with its unit, such as 30s, 10m or 1h.",
  remotingClients: "Remoting clients",
  mayKeepOffsets: "May choose their own broadcasting mode, with offsets in local files",
  mayNotKeepOffsets: "May not choose their own broadcasting mode",
  changesOn: (brokers: string) => `Changes the group on ${brokers}.`,
  attributes: "Attributes",
  addAttribute: "Add an attribute",
  orderedChoice: "Deliver messages in order",
  orderedHint: "Choose this for FIFO topics. A failing message then blocks those behind it.",
  nameCharacters: "A name can contain only the letters a to z and A to Z, digits, and the characters . - _ % |.",
  nameLength: (max: number) => `A name can have at most ${max} characters.`,
  create: "Create group",
  createAction: "Create",
  created: (name: string) => `The group ${name} was created.`,
  edit: "Edit settings",
  editTitle: (name: string) => `Settings of ${name}`,
  save: "Save",
  saved: (name: string) => `The settings of ${name} were saved.`,

  lane: "Lane",
  lanes: "Lanes",
  noLanes: "A lane gives a part of the messages to chosen consumers, such as a new version. This group has none.",
  laneMessages: "Messages",
  laneKinds: { share: "By share", filter: "By filter" },
  share: "Share of the keys (%)",
  shareHint: "All messages of one key stay in one lane.",
  shareOfKeys: (percent: number) => `${percent}% of the keys`,
  laneFilterHint: "An SQL92 expression over the properties of a message. Filters apply before shares.",
  users: "Users",
  clientIds: "Client ids",
  patternsHint:
    "A consumer enters the lane if its user or its client id matches. Enter at least one pattern, one on each line; * matches any text.",
  addLane: "Add a lane",
  laneExists: "The group already has a lane with this name.",
  laneActions: (name: string) => `Actions for the lane ${name}`,
  editLane: "Edit lane",
  editLaneTitle: (name: string) => `Settings of the lane ${name}`,
  laneSaved: (name: string) => `The lane ${name} was saved.`,
  deleteLane: "Delete lane",
  deleteLaneTitle: (name: string) => `Delete the lane ${name}`,
  deleteLaneEffect: "The other lanes and the main lane take over its messages and consumers. No message is lost.",
  laneDeleted: (name: string) => `The lane ${name} was deleted.`,

  delete: "Delete group",
  deleteHint: "Deleting a group deletes its offsets. The messages stay in their topics.",
  deleteTitle: (name: string) => `Delete the group ${name}`,
  deleteAction: "Delete",
  deletes: (lag: number) =>
    `Deletes the settings and offsets of the group${lag ? `, which has not consumed ${messages(lag)}` : ""}. This cannot be undone.`,
  stillConnected: (n: number) => `The group still has ${plural(n, "connected member")}, which may create it again.`,
  lettersStay: (n: number) => `Its dead-letter topic keeps ${messages(n)}.`,
  deleted: (name: string) => `The group ${name} was deleted.`,

  reset: "Reset offsets",
  resetTitle: (name: string) => `Reset the offsets of ${name}`,
  resetAction: "Reset",
  resetTo: "New position",
  targets: { time: "To a time", start: "To the start", end: "To the end", offset: "To an offset" },
  targetHints: {
    time: "The group continues with the first message that was stored at or after this time.",
    start: "The group consumes every stored message again.",
    end: "The group skips all waiting messages and receives only new ones. Consumers may still process or retry the messages that they hold.",
    offset:
      "The group continues at this offset in one queue. Other queues do not change. Consumers may still process or retry the messages that they hold.",
  },
  timeIn: (zone: string) => `Time (${zone})`,
  offsetRange: (start: number, end: number, now: number) => `From ${count(start)} to ${count(end)}; now ${count(now)}.`,
  effect: (skipped: number, repeated: number, queues: number): string => {
    const where = `in ${plural(queues, "queue")}`;
    if (skipped && repeated) return `Skips ${messages(skipped)} and repeats ${count(repeated)} ${where}.`;
    if (skipped || repeated) return `${skipped ? "Skips" : "Repeats"} ${messages(skipped || repeated)} ${where}.`;
    return "No message is skipped or repeated.";
  },
  eachQueue: "Offsets of each queue",
  firstQueues: (n: number) => `Offsets of the first ${count(n)} queues`,
  now: "Now",
  afterwards: "Afterwards",
  change: "Change",
  moved: (name: string, skipped: number, repeated: number) =>
    `The offsets of ${name} were reset: ${count(skipped)} skipped, ${count(repeated)} repeated.`,
  wasReset: (topic: string, time: string, skipped: number, repeated: number) =>
    `The offsets in ${topic} were reset at ${time}: ${count(skipped)} skipped, ${count(repeated)} repeated.`,
  keepReset: "Keep the reset",
  undoTitle: (name: string) => `Undo the reset of ${name}`,
  undoText: "The group returns to its previous offsets in the queues that the reset moved.",
  undo: "Undo",
  undone: (name: string) => `The previous offsets of ${name} were restored.`,
  skip: "Skip this message",
  skipTitle: (name: string) => `Skip the message ${name}`,
  skipAction: "Skip",
  rejectTitle: (name: string) => `Move the message ${name} to the dead letters`,
  rejectAction: "Move",
  rejectText: (group: string) =>
    `The group ${group} continues with the messages that wait for this one. A consumer may still process the messages that it holds.`,
  rejectEffect: "One message becomes a dead letter, which you can redrive.",
  alreadyPast: "The group is already past this message, so there is nothing to skip.",
  skipText: (group: string) =>
    `The group ${group} continues with the next message of this queue. The skipped message stays in its topic, and does not become a dead letter.`,
};
