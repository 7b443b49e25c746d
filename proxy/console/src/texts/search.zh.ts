import { count } from "../kit/format";
import type en from "./search.en";

export default {
  placeholder: "搜索名称、消息 Key 或消息 ID",
  results: "搜索结果",
  kinds: {
    page: "页面",
    topic: "主题",
    group: "消费者组",
    rule: "规则",
    flow: "数据流",
    subject: "Subject",
    mirror: "镜像",
    broker: "Broker",
    user: "用户",
    message: "消息",
  },
  messages: (messages) => `${count(messages)} 条消息`,
  lag: (lag) => `堆积 ${lag}`,
  deadLetterOf: (group) => `${group} 的死信`,
  retryOf: (group) => `${group} 的重试消息`,
  searching: "正在搜索…",
  nothing: (q) => `没有名称包含“${q}”，也没有消息使用此 Key 或 ID。如需搜索消息体，请打开主题。`,
  notSearched: (topics) => `有 ${count(topics)} 个主题未能及时搜索。请打开主题单独搜索。`,
  move: "选择",
  open: "打开",
  hint: "Key 和 ID 需要完整输入。",
} satisfies typeof en;
