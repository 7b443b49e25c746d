// The sentence for an error. Some codes have the console's own words; the others show the server's notice.
import { ApiError } from "../api/http";
import { withShownNames } from "../api/names";
import { language } from "../frame/preferences";
import { translated } from "./reports";

type Sentences = Record<string, (values: Record<string, unknown>) => string>;

const en: Sentences = {
  "console.unreachable": () => "The server cannot be reached. Check that it is running.",
  deleted: ({ kind, name }) =>
    `Nothing was saved, because the ${kind} ${name} has been deleted since you opened it. Your input is kept until you leave.`,
  changed: ({ kind, name }) =>
    `Nothing was changed, because the ${kind} ${name} has been changed since you saw it. Check it, and try again.`,
  effectChanged: ({ name }) => `Nothing was changed, because the effect on ${name} is no longer that of the preview.`,
  "console.timeout": () => "The server did not answer in time.",
  "console.status": ({ status }) => `The server answered with HTTP status ${status}.`,
  forbidden: ({ resource, actions }) => `You need the permission ${[actions].flat().join(" or ")} on ${resource}.`,
  noRole: ({ user, groups }) =>
    `${user} has no role in this cluster, or is blocked. Ask an administrator for a role. Your groups: ${[groups].flat().join(", ") || "none"}.`,
  wrongCredentials: () => "The user name or the password is wrong, or the user is disabled.",
};

const KINDS: Record<string, string> = {
  topic: "主题",
  group: "消费者组",
  message: "消息",
  bus: "事件总线",
  rule: "规则",
  target: "目标",
  connection: "连接",
  flow: "数据流",
  mirror: "镜像",
  broker: "Broker",
  user: "用户",
  role: "角色",
  type: "类型",
  channel: "通道",
  node: "节点",
};

const zh: Sentences = {
  signInRequired: () => "请先登录。",
  wrongCredentials: () => "用户名或密码错误，或者该用户已被禁用。",
  noRole: ({ user, groups }) =>
    `${user} 在本集群中没有角色，或已被封禁。请向管理员申请角色。你所在的用户组：${[groups].flat().join("、") || "无"}。`,
  unknownGroups: ({ user }) =>
    `身份提供方没有返回 ${user} 的用户组，通常是因为用户组过多。请让它只返回分配给此应用的用户组。`,
  providerUnavailable: () => "身份提供方不可用，原因见 Proxy 日志。请稍后重试，或使用密码登录。",
  providerRefused: () => "身份提供方拒绝了请求，原因见 Proxy 日志。请重新登录。",
  invalidToken: () => "身份提供方的令牌未通过校验，原因见 Proxy 日志。",
  tooManyAttempts: ({ seconds }) => `此地址登录失败的次数过多。请在 ${seconds} 秒后重试。`,
  noAccessControl: () => "访问控制未启用。请设置 auth.enabled=true。",
  forbidden: ({ user, resource, actions }) =>
    `用户 ${user} 没有 ${resource} 的 ${[actions].flat().join(" 或 ")} 权限。`,
  superUserRequired: ({ user }) => `此操作需要超级用户，用户 ${user} 没有权限。`,
  readOnly: () => "此 Proxy 设置了 consoleReadOnly=true，控制台为只读模式。",
  crossOrigin: () => "不允许跨域请求。反向代理必须原样传递 Host 请求头。",
  noSuch: ({ kind, name }) => `${KINDS[String(kind)] ?? "对象"}“${name}”不存在。`,
  alreadyExists: ({ kind, name }) => `${KINDS[String(kind)] ?? "对象"}“${name}”已存在。`,
  systemObject: ({ kind, name }) =>
    `${KINDS[String(kind)] ?? "对象"}名称“${name}”由 Broker、事件总线或数据流保留，不能在这里修改。`,
  hidesMessages: () => "此修改会隐藏仍在队列中的消息。确认预览后才能强制执行。",
  dropsWaitingEvents: () => "此修改会丢弃等待中的事件。确认预览后才能强制执行。",
  importIncomplete: ({ stored, count, reason }) =>
    `${count} 条消息中的前 ${stored} 条已保存，随后导入失败：${translated(String(reason))}`,
  partlyApplied: ({ changed }) => `修改只在 ${[changed].flat().join("、")} 上生效。请在其他 Broker 恢复后重试。`,
  noSuchTimer: ({ topic, key }) => `主题“${topic}”没有 ID 或 Key 为“${key}”的定时消息，它可能已经投递。`,
  noProducer: ({ group }) => `生产者组“${group}”没有在线的生产者。请启动一个生产者后再次回查。`,
  wrongMessageType: () => "消息类型与主题类型不符。顺序、定时等消息需要对应类型的主题。",
  groupPaused: ({ group }) => `消费者组“${group}”已暂停。`,
  notConfirmed: () => "Broker 没有及时确认这条消息。它可能已经保存，请先查询再重发。",
  "console.unreachable": () => "无法连接服务器。请检查服务器是否正在运行。",
  deleted: ({ name }) => `未保存：在你打开之后，“${name}”已被删除。在你离开之前，输入的内容会一直保留。`,
  changed: ({ name }) => `未做任何修改：在你查看之后，“${name}”已被修改。请检查后重试。`,
  effectChanged: ({ name }) => `未做任何修改：对“${name}”的效果已与预览不同。`,
  "console.timeout": () => "服务器没有及时响应。",
  "console.status": ({ status }) => `服务器返回了 HTTP 状态码 ${status}。`,
};

export function errorText(error: unknown): string {
  if (!(error instanceof ApiError)) return error instanceof Error ? error.message : String(error);
  const sentence = (language.value === "zh" ? zh : en)[error.code]?.(error.values);
  return (
    (sentence && withShownNames(sentence)) ??
    translated(error.message).replace(/^[a-z]+(?= )/, (word) => word.charAt(0).toUpperCase() + word.slice(1))
  );
}
