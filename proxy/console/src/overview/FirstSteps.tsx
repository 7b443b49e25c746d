// The three steps that a new cluster shows: send, read, and create a rule.
import { X } from "lucide-preact";
import { useState } from "preact/hooks";
import { Button, Card, Command, can, ErrorNote, href, put, save, saved, send, toast, useAction } from "../kit";
import { t } from "./texts";

const TOPIC = "demo";

export function FirstSteps() {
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
  if (hidden || !can(["Create", `Topic:${TOPIC}`])) return null;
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
