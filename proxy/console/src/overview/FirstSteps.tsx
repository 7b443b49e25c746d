// The three steps that a new cluster shows: send, read, and create a rule.
import { X } from "lucide-preact";
import { useState } from "preact/hooks";
import {
  Button,
  Card,
  Command,
  can,
  ErrorNote,
  href,
  isLimited,
  put,
  type Schema,
  save,
  saved,
  send,
  toast,
  useAction,
  useGet,
} from "../kit";
import { t } from "./texts";

const TOPIC = "demo";
/** The messages that a user may send while trying the steps. */
const TRIAL_MESSAGES_MAX = 10;

/** Whether the cluster has nothing but what the steps create: at most one topic, and a few messages in `demo`. */
function useIsUnused({ brokers, counts, history, missing }: Schema<"Overview">, isWanted: boolean): boolean {
  const hasObjects = counts.topics == null || counts.topics > 1 || counts.groups || counts.flows || counts.delayed;
  // A cluster whose brokers are down looks empty too.
  const isServing = missing.length === 0 && brokers.some(({ state }) => state === "serving");
  const mayBeUnused = isWanted && !hasObjects && isServing;
  const topics = useGet("/v1/topics", mayBeUnused ? { query: { limit: 1 } } : null).data?.items;
  if (!mayBeUnused || !topics) return false;

  // The history also counts the events of the default bus, and messages that were deleted since.
  const received = history.series.find(({ metric }) => metric === "messagesIn")?.total ?? 0;
  const messages = Math.max(topics[0]?.messages ?? 0, received);
  return messages <= (topics[0]?.name === TOPIC ? TRIAL_MESSAGES_MAX : 0);
}

export function FirstSteps({ overview }: { overview: Schema<"Overview"> }) {
  const [hidden, setHidden] = useState(saved("firstSteps") === "hidden");
  const hello = useAction(async () => {
    await put("/v1/topics/{topic}", { path: { topic: TOPIC }, body: {} });
    await send("POST", "/v1/topics/{topic}/publish", { path: { topic: TOPIC }, raw: "hello" });
    toast(t.sent(TOPIC));
  });
  const hide = () => {
    save("firstSteps", "hidden");
    setHidden(true);
  };
  // To a user with few permissions, a busy cluster can look empty.
  const isWanted = !hidden && !isLimited() && can(["Create", `Topic:${TOPIC}`]);
  if (!useIsUnused(overview, isWanted)) return null;
  return (
    <Card title={t.firstSteps} actions={<Button kind="quiet" icon={X} label={t.hideSteps} onClick={hide} />}>
      <ol class="first-steps">
        <li>
          <h3>{t.sendTitle}</h3>
          <p class="muted">{t.sendText}</p>
          <Command bare text={`ferromq pub ${TOPIC} hello`} />
          <Button kind="primary" needs={["Pub", `Topic:${TOPIC}`]} busy={hello.busy} onClick={hello.run}>
            {t.sendAction}
          </Button>
        </li>
        <li>
          <h3>{t.readTitle}</h3>
          <p class="muted">{t.readText}</p>
          <Command bare text={`ferromq sub ${TOPIC}`} />
          <Button href={href(["topics", TOPIC])}>{t.readAction}</Button>
        </li>
        <li>
          <h3>{t.ruleTitle}</h3>
          <p class="muted">{t.ruleText}</p>
          <Command bare text={`ferromq rule create all --to-topic ${TOPIC}`} />
          <Button href={href(["rules", "new"])}>{t.ruleAction}</Button>
        </li>
      </ol>
      <ErrorNote error={hello.error} />
    </Card>
  );
}
