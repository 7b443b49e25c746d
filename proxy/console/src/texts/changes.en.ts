export default {
  note: "Administrative changes, elections of masters, and starts of brokers.",
  toBrokers: (count: number) => `Requests to brokers (${count})`,
  filterChanges: "Filter by user, operation or object",
  time: (zone: string) => `Time (${zone})`,
  change: "Change",
  kinds: { election: "New master", start: "Server started" },
  user: "User",
  from: "From",
  server: "Server",
  result: "Result",
  done: "Done",
  denied: "Denied",
  failed: "Failed",
  unknown: "Unknown",
  noChanges:
    "Administrative changes, elections and restarts appear here. This list needs FerroMQ brokers with enableHistory=true.",
};
