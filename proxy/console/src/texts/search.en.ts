import { plural } from "../kit/format";

export default {
  placeholder: "Search for a name, a message key or a message id",
  results: "Results",
  kinds: {
    page: "Page",
    topic: "Topic",
    group: "Group",
    rule: "Rule",
    flow: "Flow",
    subject: "Subject",
    mirror: "Mirror",
    broker: "Broker",
    user: "User",
    message: "Message",
  },
  messages: (count: number) => plural(count, "message"),
  lag: (lag: string) => `lag ${lag}`,
  deadLetterOf: (group: string) => `dead letter of ${group}`,
  retryOf: (group: string) => `retry of ${group}`,
  searching: "Searching…",
  nothing: (q: string) =>
    `No name contains “${q}”, and no message has this key or id. To search message bodies, open a topic.`,
  notSearched: (topics: number) =>
    `There was no time to search ${plural(topics, "topic")} for messages. Open a topic to search it.`,
  move: "select",
  open: "open",
  hint: "Keys and ids must be complete.",
};
