import type en from "./changes.en";

export default {
  note: "管理操作、主节点选举、服务器启动，以及 Proxy 的停止或失联。",
  toBrokers: (count) => `发往 Broker 的请求（${count}）`,
  filterChanges: "按用户、操作或对象筛选",
  time: (zone) => `时间（${zone}）`,
  change: "变更",
  kinds: {
    election: "选出新的主节点",
    start: "服务器启动",
    proxyStart: "Proxy 启动",
    proxyStop: "Proxy 停止",
    proxyLoss: "Proxy 最后一次上报",
  },
  user: "用户",
  from: "来源",
  server: "服务器",
  result: "结果",
  done: "已完成",
  denied: "已拒绝",
  failed: "失败",
  lost: "已失联",
  unknown: "未知",
  noChanges: "管理操作、选举和重启会显示在这里。此列表需要 FerroMQ Broker，并设置 enableHistory=true。",
} satisfies typeof en;
