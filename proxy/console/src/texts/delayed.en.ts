import * as format from "../kit/format";

export default {
  note: "Messages that are stored, but that consumers cannot receive yet.",
  timers: "Delayed messages",
  transactions: "Open transactions",
  topic: "Topic",
  allTopics: "All topics",
  key: "Key",
  tag: "Tag",
  id: "Message id",
  noMatch: "No message matches the filter. An id, a key and a topic must be complete.",
  noneYet: "No message matches among those that have been read so far.",
  searchFurther: "Search further",

  timerFilter: "Message id or key",
  noTimers: "No message is waiting for its delivery time.",
  due: (zone: string) => `Due (${zone})`,
  dueNow: "due now",
  dueAt: (time: string) => `Due at ${time}.`,
  delivery: "Delivery",
  dues: {
    "": "All",
    hour: "Next hour",
    day: "Next 24 hours",
    later: "Later",
  },
  size: "Size",
  sent: "Sent",
  cancel: "Cancel delivery",
  cancelTitle: "Cancel delayed messages",
  cancelWhich: "Messages to cancel",
  onlyThis: "Only this message",
  allWithKey: (key: string) => `All delayed messages with the key ${key}`,
  willCancel: (count: number, topic: string) =>
    `Cancels ${format.plural(count, "message")} of the topic ${topic}. A cancelled message is never delivered.`,
  moreToCancel: "More messages have this key. Repeat the action to cancel them.",
  cancelled: (count: number) => `Cancelled ${format.plural(count, "message")}.`,

  transactionFilter: "Message id, key or producer group",
  noTransactions:
    "No transaction is open. A transactional message is listed here until its producer commits it or rolls it back.",
  begun: (zone: string) => `Begun (${zone})`,
  producerGroup: "Producer group",
  producers: "Producers",
  noProducer: "None connected",
  checks: "Checks",
  checksOf: (count: number, max: number) => `${count} of ${max}`,
  checksNote: (checks: string) => `${checks}. The broker discards the message after the last check.`,
  undecided: "The producer has not committed or rolled back this message.",
  noProducerNote: (group: string) =>
    `No producer of the group ${group} is connected, so the broker cannot ask for the outcome.`,
  kafkaState: (state: string) => `Kafka: ${state}`,
  kafkaOpen:
    "The records of this Kafka transaction appear at its commit. Without a commit, it is aborted at its timeout.",
  checkAgain: "Check again",
  asked: (group: string) => `The broker has asked a producer of ${group} for the outcome.`,
};
