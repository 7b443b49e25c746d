// The texts for the export and import of AsyncAPI and OpenAPI.
import { type Schema, texts } from "../kit";
import { count } from "../kit/format";

type Note = Schema<"DocumentNote">;

const en = {
  export: "Export",
  import: "Import",
  title: "Import AsyncAPI or OpenAPI",
  exportNotes: "The document was saved, with these notes",
  choose: "Choose a file",
  fileHint:
    "AsyncAPI 2 or 3, or OpenAPI 3.0 or 3.1, in YAML or JSON. For a document in several files, use the command.",
  tooLarge: "The file is larger than 16 MiB. Split it.",
  notUnicode: "The file is not in UTF-8 or UTF-16. Save it as UTF-8.",
  service: "Service",
  serviceHint: "The default is the title of the document.",
  channel: "Put all types on one topic or bus",
  channelHint: "Write topic:NAME or bus:NAME. OpenAPI from other sources needs this.",
  create: "Create missing topics and buses",
  overwrite: "Replace stored values that differ",
  summary: (created: number, updated: number, unchanged: number) =>
    `${count(created)} new, ${count(updated)} changed, ${count(unchanged)} unchanged.`,
  imported: "The document was imported.",
  changes: { create: "Create", update: "Change" } as Record<string, string>,
  kinds: { topic: "topic", bus: "bus", team: "team", service: "service", channel: "channel", type: "type" } as Record<
    string,
    string
  >,
  notes: "Left out or changed",
  note: ({ kind, subject, message }: Note) => {
    if (kind === "kept") return `the stored \`${subject}\` differs from the document and is kept`;
    return kind === "noChannel" ? `\`${subject}\` is declared, but does not exist` : message;
  },
};

const NOTES_ZH: Record<Note["kind"], string> = {
  kept: "已保存的 `{}` 与文档不同，将保留原值",
  noChannel: "`{}` 会被声明，但并不存在",
  noBus: "总线创建之前，不导入 `{}` 的模式",
  renamed: "该地址不是合法的主题名，通道将去掉参数并改为 `{}`",
  schemaFormat:
    "不导入格式为 `{}` 的模式，只支持 `JSON Schema`；可用 `ferromq schema create --topic` 添加 `Protobuf` 或 `Avro` 格式",
  contentType: "内容类型 `{}` 不是 `JSON`，不导入其模式",
  invalidSchema: "模式无法使用，不予导入：`{}`",
  reference: "无法转换引用 `{}`，该处接受任意值",
  keyword: "关键字 `{}` 在该位置不起作用，已省略",
  annotation: "注解 `{}` 含有 `$ref` 等会被工具误读的键，已省略",
  laterDraft: "第 7 版草案无法表达此处的 `{}`，模式改用 2020-12 版，部分工具无法读取",
  binaryFormat: "不导出内容类型 `{}` 的格式，可用 `ferromq schema show --topic` 查看",
  duplicate: "`{}` 有另一个不同的定义，已省略",
  unused: "不导入不属于任何通道的消息",
  noEvent: "不导入没有请求体的操作",
  field: "不导入 `{}`",
};

export const t = texts(en, {
  export: "导出",
  import: "导入",
  title: "导入 AsyncAPI 或 OpenAPI",
  exportNotes: "文档已保存，请注意以下事项",
  choose: "选择文件",
  fileHint: "支持 AsyncAPI 2、3 和 OpenAPI 3.0、3.1，格式为 YAML 或 JSON。由多个文件组成的文档请使用命令导入。",
  tooLarge: "文件超过 16 MiB，请拆分。",
  notUnicode: "文件不是 UTF-8 或 UTF-16 编码，请另存为 UTF-8。",
  service: "服务",
  serviceHint: "默认为文档的标题。",
  channel: "将所有类型放到一个主题或总线",
  channelHint: "写作 topic:名称 或 bus:名称。其他来源的 OpenAPI 文档必须填写。",
  create: "创建缺少的主题和总线",
  overwrite: "替换与文档不同的已保存值",
  summary: (created, updated, unchanged) =>
    `新建 ${count(created)} 项，修改 ${count(updated)} 项，${count(unchanged)} 项不变。`,
  imported: "文档已导入。",
  changes: { create: "新建", update: "修改" },
  kinds: { topic: "主题", bus: "总线", team: "团队", service: "服务", channel: "通道", type: "类型" },
  notes: "省略或更改的内容",
  note: ({ kind, subject }) => NOTES_ZH[kind].replace("{}", () => subject),
});
