import type en from "./connectorPage.en";

export default {
  note: "数据流可以读取的系统，以及规则和数据流可以写入的系统。",
  connector: "连接器",
  role: "角色",
  roles: { sources: "来源", targets: "目标" },
  allRoles: "来源和目标",
  description: "描述",
  type: "类型",
  uses: "使用者",
  unused: "你可以查看的规则和数据流都没有使用它。",
  inFlow: "数据流的投递保证",
  inRule: "规则的投递保证",
  promises: {
    "at least once": "至少一次",
    "exactly once": "恰好一次",
    "exactly once in this cluster": "在本集群内恰好一次",
    "exactly once from a stream; a core subject can lose messages":
      "从 Stream 读取时恰好一次；Core Subject 可能丢失消息",
  },
  connections: "连接类型",
  parameters: "参数",
  required: "必填",
  newFlow: "新建数据流",
  newRule: "新建规则",
  newConnection: "新建连接",
  none: "此 Proxy 没有这样的连接器。",
} satisfies typeof en;
