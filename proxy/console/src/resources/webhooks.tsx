// Webhook sources: addresses at which other services publish events.

import { Webhook } from "lucide-preact";
import { Scope, useValue } from "../editor/draft";
import { applyCommand } from "../editor/exact";
import { Choice, literally, More, Text } from "../editor/inputs";
import { get, items, type Json, type JsonObject, textOf } from "../editor/json";
import { list, number, plain } from "../editor/notations";
import { t as shared } from "../editor/texts";
import { apiUrl, Button, Command, Field, ferromq, href, Select } from "../kit";
import { t } from "../rules/texts";
import { created, data, onBus } from "./buses";
import { withoutSecrets } from "./connections";
import type { Resource } from "./Resources";

const senders = () => ({
  github: "GitHub",
  gitlab: "GitLab",
  stripe: "Stripe",
  shopify: "Shopify",
  slack: "Slack",
  ...t.senders,
});
type Sender = keyof ReturnType<typeof senders>;

const senderOf = (source: Json | undefined) => textOf(get(source, ["verify", "type"])) as Sender;
const hasPrevious = (verify: Json | undefined) =>
  (get(verify, ["previousSecret"]) ?? get(verify, ["previousEncryptionKey"])) !== undefined;

export const webhooks: Resource = {
  list: "webhooks",
  isOnBus: true,
  icon: Webhook,
  columns: () => [
    { title: t.sender, cell: (source) => data(senders()[senderOf(source)]) },
    { title: t.urlPath, class: "mono muted fill", cell: (source) => textOf(source.path) },
  ],
  facts: (source) => [
    ["URL", <Command key="" bare text={apiUrl(textOf(source.path))} />],
    [t.sender, data(senders()[senderOf(source)])],
    hasPrevious(source.verify) && [t.authFields.secret, t.twoSecrets],
    [t.addresses, data(items(source.addresses).join(", "))],
    [shared.eventType, data(source.eventType)],
    [shared.description, data(source.description)],
    created(source),
  ],
  initial: () => ({ verify: { type: "github" } }),
  Form: WebhookForm,
  needs: (_, source) => onBus("Update", source),
  saveCommand: (source) => applyCommand("webhooks", { ...source, verify: withoutSecrets(source.verify) }),
  deleteCommand: (source) => ferromq("event webhook delete", [source.name], { bus: textOf(source.bus) }),
  example: "echo SECRET | ferromq event webhook create repo --verify github --secret-file -",
  Actions: ({ item }) => (
    <Button
      compact
      needs={["Create", "Rule"]}
      href={href(["rules", "new"], { bus: textOf(item.bus), source: `/webhooks/${item.bus}/${item.name}` })}
    >
      {t.newRule}
    </Button>
  ),
};

function WebhookForm({ isSaved }: { isSaved: boolean }) {
  const { value, set } = useValue("verify");
  const type = textOf(get(value, ["type"])) as Sender;
  const hint = isSaved ? t.secretKept : undefined;
  const dropPrevious = () =>
    set({ ...(value as JsonObject), previousSecret: undefined, previousEncryptionKey: undefined });
  return (
    <>
      <Field label={t.sender}>
        <Select
          value={type}
          options={Object.entries(senders()) as [Sender, string][]}
          onChange={(type) => set({ type })}
        />
      </Field>
      <Scope at={["verify"]}>
        {type !== "address" && <Text name="secret" label={t.authFields.secret} secret hint={hint} />}
        {(type === "feishu" || type === "dingtalk") && (
          <Text name="encryptionKey" label={t.encryptionKey} secret hint={hint} />
        )}
        {hasPrevious(value) && (
          <div class="row">
            <span class="grow muted">{t.twoSecrets}</span>
            <Button compact onClick={dropPrevious}>
              {t.dropPrevious}
            </Button>
          </div>
        )}
        {(type === "hmac" || type === "token") && (
          <div class="fields">
            <Text
              name="header"
              label={t.authFields.name}
              placeholder={type === "hmac" ? "X-Signature" : "Authorization"}
            />
            {type === "token" && <Text name="query" label={t.queryParameter} placeholder="token" />}
            {type === "hmac" && <Text name="prefix" label={t.signaturePrefix} notation={plain} placeholder="sha256=" />}
            {type === "hmac" && (
              <Choice name="algorithm" label={t.algorithm} options={literally("sha256", "sha1", "sha384", "sha512")} />
            )}
            {type === "hmac" && <Text name="timestampHeader" label={t.timestampHeader} />}
          </div>
        )}
      </Scope>
      <Text
        name="addresses"
        label={t.addresses}
        notation={list}
        placeholder={type === "address" ? "192.0.2.0/24" : t.allAddresses}
      />
      <Text name="description" label={shared.description} prose />
      <More
        names={["eventType", "eventId", "status", "trustedProxies", "verify.toleranceSeconds"]}
        filled={["eventType", "eventId", "trustedProxies"]}
      >
        <div class="fields">
          <Text name="eventType" label={shared.eventType} placeholder={`crm.\${{ $.data.Body.action }}`} />
          <Text name="eventId" label={t.eventId} placeholder={`\${{ $.data.Headers['x-request-id'] }}`} />
          <Text name="status" label={t.confirmStatus} notation={number} placeholder="200" />
          <Text name={["verify", "toleranceSeconds"]} label={t.tolerance} notation={number} />
        </div>
        <Text name="trustedProxies" label={t.trustedProxies} notation={list} />
      </More>
    </>
  );
}
