import { count, plural } from "../kit/format";

export default {
  note: "Query the stored messages of topics and buses in the dialect of SQLite. A query changes no offsets.",
  query: "Query",
  run: "Run",
  keys: "Ctrl Enter runs the query. Ctrl Space completes a name.",
  typeFirst: "Type a query first, or choose an example.",
  tabs: { result: "Result", examples: "Examples", saved: "Saved queries", tables: "Reference" },

  options: "Options",
  timeLimit: "Time limit",
  withoutBrokers: "Brokers to leave out",
  withoutBrokersHint: "Broker groups, separated by commas. The result lacks their messages.",
  noPushdown: "Read all messages instead of using indexes and filters",

  states: { running: "Running", done: "Done", cancelled: "Cancelled", failed: "Failed" },
  rows: (rows: number, truncated: boolean) => `${truncated ? "First " : ""}${plural(rows, "row")}`,
  read: (messages: number, bytes: string, time: string) => `Read ${plural(messages, "message")} (${bytes}) in ${time}`,
  incomplete: "Incomplete",
  earlierQuery: "From an earlier version of the query",
  noRows: "The query returned no rows.",
  cancelledRows: "The query was cancelled, so the rows below are only a part of its result.",
  truncated: (rows: number) =>
    `The result has more than ${count(rows)} rows. The table, the charts and the downloads have only the first ${count(rows)}. This command exports all rows:`,
  leftOut: (names: string) => `The result lacks the messages of ${names}, as set under Options.`,
  notJson: (messages: number) =>
    `${plural(messages, "message has", "messages have")} a body that is not JSON, which the query read as NULL.`,
  damaged: (messages: number) =>
    `${plural(messages, "message has", "messages have")} a body that does not fit its Protobuf or Avro format, which the query read as NULL. The first:`,
  unreadable: (messages: number) =>
    `${plural(messages, "message")} could not be decoded as an event or a delivery attempt.`,

  place: (line: number, column: number) => `Line ${line}, column ${column}:`,
  showPlace: "Go to the error",
  raiseTimeLimit: "In the console, the time limit is under Options.",
  leaveOutBroker: "In the console, you can leave out a broker group under Options.",
  resultCut: "The connection ended before the result was complete. Run the query again.",
  resultTooLarge: (limit: string) =>
    `The result is larger than the console's limit of ${limit}. Select fewer rows or columns, or export it with this command:`,
  /** The translation of an error of the server, if there is one. */
  failure: (_message: string): string | undefined => undefined,
  /** The translation of a description in the server's schema. */
  described: (description: string) => description,

  view: "View of the result",
  views: { table: "Table", bars: "Bars", line: "Line" },
  download: "Download",
  jsonLines: "JSON lines",
  range: (first: number, last: number, total: number, partial: boolean) =>
    `Rows ${count(first)}–${count(last)} of ${partial ? "the first " : ""}${count(total)}`,
  page: "Page",
  previousPage: "Previous page",
  nextPage: "Next page",
  row: (number: string) => `Row ${number}`,
  bytes: (length: number) => plural(length, "byte"),
  needsNumbers: "Bars need a column of numbers after the first column, as in SELECT tag, count(*).",
  needsTimes: "A line needs a column of times and a column of numbers, as in SELECT bucket(stored_ms, '5m'), count(*).",
  firstBars: (shown: number, total: number) => `The chart shows the first ${shown} of ${count(total)} rows.`,
  someSeries: (shown: number, total: number, largest: boolean) =>
    `The chart shows the ${largest ? "largest" : "first"} ${shown} of ${count(total)} series.`,
  wholePeriod: "Show the whole period",
  plotted: "Column to plot",
  allColumns: "All columns",

  topicExamples: "Messages of a topic",
  busExamples: "Events of a bus",
  exampleTopic: "Topic of the examples",
  exampleBus: "Bus of the examples",
  runsOnClick: "Choose a query to run it.",
  noTopics: "There is no topic to query yet. Send a message first.",
  examples: {
    newest: "The newest messages",
    tags: "Messages by tag in the last 24 hours",
    minutes: "Messages per minute in the last hour",
    keys: "Keys that occur more than once in the last 24 hours",
    fields: "The JSON fields of the newest messages",
    types: "Events by type and source in the last 24 hours",
    failures: "Failed deliveries by rule in the last 24 hours",
  },

  save: "Save",
  saveTitle: "Save the query",
  name: "Name",
  saveHint: "The query is saved for your user in this browser. To share it, send the address of the page.",
  replace: "Replace",
  replaces: "This replaces the saved query with the same name.",
  nameTooLong: (limit: number) => `A name has at most ${limit} characters.`,
  savedAs: (name: string) => `The query has been saved as “${name}”.`,
  savedHere: "Saved in this browser",
  noSaved: "You have no saved queries in this browser. Write a query and choose Save.",
  tooManyQueries: (limit: number) => `You can save at most ${limit} queries. Delete one first.`,
  noStorage: "The browser did not store the change. Its storage is full or disabled.",
  delete: "Delete",
  deleteNamed: (name: string) => `Delete “${name}”`,
  deleteText: "The query is removed from this browser, and cannot be restored.",

  table: "Table",
  columns: "Columns",
  column: "Column",
  type: "Type",
  description: "Description",
  functions: "Common functions",
  example: "Example",
  indexed: "indexed",
  hidden: "hidden",
  marksNote: "A condition on an indexed column reads fewer messages. SELECT * omits hidden columns.",
};
