import type en from "./changes.en";

export default {
  note: "管理操作、主节点选举和 Broker 启动。",
  toBrokers: (count) => `发往 Broker 的请求（${count}）`,
  filterChanges: "按用户、操作或对象筛选",
  time: (zone) => `时间（${zone}）`,
  change: "变更",
  kinds: { election: "选出新的主节点", start: "服务器启动" },
  user: "用户",
  from: "来源",
  server: "服务器",
  result: "结果",
  done: "已完成",
  denied: "已拒绝",
  failed: "失败",
  unknown: "未知",
  noChanges: "管理操作、选举和重启会显示在这里。此列表需要 FerroMQ Broker，并设置 enableHistory=true。",
} satisfies typeof en;
