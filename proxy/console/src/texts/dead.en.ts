import * as format from "../kit/format";

export default {
  note: "Messages that a group, a rule or a flow could not process. They are kept until you redrive them or retention deletes them.",
  none: "There are no dead letters.",
  all: "All",
  consumer: "Consumer",
  consumers: "Consumers with dead letters",
  kind: "Kind",
  kinds: {
    group: "Group",
    rule: "Rule",
    flow: "Flow",
  },
  of: {
    group: (name: string) => `Group ${name}`,
    rule: (name: string) => `Rule ${name}`,
    flow: (name: string) => `Flow ${name}`,
  },
  mainReason: "Most frequent reason",
  reasons: (count: number) => `${count} reasons`,
  groupReason: "The consumer failed in every attempt",
  oldest: "Oldest",
  newest: "Newest",
  firstSources: (count: number, total: string) => `The first ${count} of ${total}. Filter by name to find the others.`,

  oldestFirst: "oldest first",
  died: (zone: string) => `Failed (${zone})`,
  topic: "Topic",
  event: "Event",
  key: "Key",
  type: "Type",
  target: "Target",
  step: "Step",
  attempts: "Attempts",
  reason: "Reason",
  body: "Body",
  hidden: "You may not read this topic",
  onlyStart: (size: string) => `This is only the beginning of ${size}.`,
  noLetters: {
    group: "This group has no dead letters.",
    rule: "This rule has no dead letters. An event becomes one when its target refuses it or its retries end.",
    flow: "This flow has no dead letters. A message becomes one when a step fails or a target refuses it.",
  },
  gaveUp: (group: string, attempts: string) => `The group ${group} gave up on this message. Attempts: ${attempts}.`,
  showAttempts: "Show the event and its attempts",
  showSource: "Show the source message",

  filter: "Filter the dead letters",
  allTopics: "All topics",
  noMatch: "No dead letter matches the filter.",
  clearFilter: "Clear the filter",

  export: "Export",
  exportTitle: (name: string) => `Export dead letters of ${name}`,
  exportNotes: {
    messages:
      "The file has one whole message on each line, and can be imported into a topic. It leaves out the messages that you may not read. The dead letters stay in this list.",
    events:
      "The file has one line for each event, with its whole data and the reason. The dead letters stay in this list.",
  },
  willExport: (count: number) => `The selection has ${format.plural(count, "dead letter")}.`,
  download: "Download",

  redrive: "Redrive",
  redriveSome: {
    all: () => "Redrive all",
    matching: () => "Redrive matching",
    chosen: (count: number) => `Redrive ${count} selected`,
  },
  partlySearched: (count: number) =>
    `Only the oldest ${format.plural(count, "dead letter")} could be searched. Later ones are not included.`,
  redriveTitle: (name: string) => `Redrive dead letters of ${name}`,
  redriveNotes: {
    group: "Only this group receives the messages again. Other groups do not see them a second time.",
    rule: "The events are sent to their targets again, with the same delivery ids. An event that fails again becomes a new dead letter.",
    flow: "Each event continues at the step or target that failed, with the current definition. An event that fails again becomes a new dead letter.",
  },
  deliverTo: "Deliver to",
  failedTarget: "The target that failed",
  willRedrive: (count: number) => `Redrives ${format.plural(count, "dead letter")}.`,
  redriven: (count: number) => `Redrove ${format.plural(count, "dead letter")}.`,
  failedAgain: (count: number, failed: number) =>
    `Redrove ${format.plural(count, "dead letter")}, but ${format.count(failed)} failed again.`,
  stillLate: (count: number) =>
    `The watermark has passed ${format.plural(count, "event")}. To process late events, reset the flow to an earlier time.`,
  purge: "Discard",
  purgeSome: {
    all: () => "Discard all",
    matching: () => "Discard matching",
    chosen: (count: number) => `Discard ${count} selected`,
  },
  purgeTitle: (name: string) => `Discard dead letters of ${name}`,
  overwritesChanges:
    "These dead letters are old changes. They overwrite any newer changes of the same rows in the target.",
  purgeNote:
    "Discarded dead letters leave this list and cannot be redriven. This includes any whose content is hidden from you.",
  willPurge: (count: number) => `Discards ${format.plural(count, "dead letter")}.`,
  purged: (count: number) => `Discarded ${format.plural(count, "dead letter")}.`,
};
