import type en from "./clients.en";

export default {
  filter: "按 ID、地址、用户、消费者组或主题筛选",
  versions: "SDK（从旧到新）",
  client: "客户端 ID",
  address: "地址",
  user: "用户",
  protocol: "协议",
  language: "语言",
  version: "版本",
  groups: "消费者组",
  producerGroups: "生产者组",
  topics: "主题",
  servers: "连接到",
  none: "通过 gRPC、Remoting 或 Kafka 协议连接的生产者和消费者会显示在这里。",
  noneOfVersion: "没有在线客户端使用此 SDK。",
} satisfies typeof en;
