// Connections and API destinations, to which targets refer by name.

import { Globe, KeyRound } from "lucide-preact";
import { ConnectionChoice } from "../editor/ConnectorForm";
import { Scope, useValue } from "../editor/draft";
import { applyCommand } from "../editor/exact";
import { Choice, literally, More, Text } from "../editor/inputs";
import { entries, get, type Json, type JsonObject, textOf } from "../editor/json";
import { number, plain } from "../editor/notations";
import { t as shared } from "../editor/texts";
import { curl, Field, ferromq, format, param, Select } from "../kit";
import { t } from "../rules/texts";
import { created, data } from "./buses";
import type { Resource } from "./Resources";

const AUTH_FIELDS = {
  bearer: ["token"],
  apiKey: ["name", "value"],
  basic: ["username", "password"],
  oauth: ["endpoint", "clientId", "clientSecret", "scope"],
  hmac: ["secret"],
  certificate: ["certificate", "privateKey"],
  rocketmq: ["accessKey", "secretKey"],
  aws: ["accessKeyId", "secretAccessKey", "sessionToken"],
  azure: ["account", "key", "signature"],
  google: ["serviceAccountKey"],
  url: ["url", "secret"],
  none: [],
} as const;
type AuthType = keyof typeof AUTH_FIELDS;
type AuthField = keyof typeof t.authFields;

const TLS_FIELDS = ["authority", "certificate", "privateKey"] as const;
/** The fields that hold the contents of a file. */
const FILES: readonly string[] = [...TLS_FIELDS, "serviceAccountKey"];

const SECRETS = [
  "token",
  "value",
  "password",
  "clientSecret",
  "secret",
  "privateKey",
  "secretKey",
  "secretAccessKey",
  "sessionToken",
  "key",
  "signature",
  "serviceAccountKey",
  "url",
  "encryptionKey",
  "previousSecret",
  "previousEncryptionKey",
];
/** The server shows this text instead of a secret, and keeps the secret if it gets the text back. */
const HIDDEN = "********";

/** A copy for display in a command, with a placeholder for each secret that the user has typed. */
export function withoutSecrets(members: Json | undefined): JsonObject {
  return Object.fromEntries(
    entries(members).map(([key, value]) => [key, SECRETS.includes(key) && value !== HIDDEN ? "SECRET" : value]),
  );
}

const authType = (connection: Json | undefined) => textOf(get(connection, ["auth", "type"])) as AuthType;

export const connections: Resource = {
  list: "connections",
  icon: KeyRound,
  columns: () => [
    { title: shared.type, cell: (connection) => t.authTypes[authType(connection)] },
    { title: shared.description, class: "muted fill", cell: (connection) => data(connection.description) },
  ],
  facts: (connection) => [
    [shared.type, t.authTypes[authType(connection)]],
    ...AUTH_FIELDS[authType(connection)].map(
      (key) =>
        [
          t.authFields[key],
          <code key="">{textOf(get(connection, ["auth", key])).slice(0, 120) || format.UNKNOWN}</code>,
        ] as const,
    ),
    ...TLS_FIELDS.filter((key) => get(connection, ["tls", key])).map((key) => [t.authFields[key], t.isSet] as const),
    [shared.description, data(connection.description)],
    created(connection),
  ],
  initial: () => ({ auth: { type: Object.hasOwn(AUTH_FIELDS, param("type")) ? param("type") : "bearer" } }),
  Form: ConnectionForm,
  needs: (action, connection) => [action, `Connection:${textOf(connection.name)}`],
  saveCommand: (connection) =>
    applyCommand("connections", {
      ...connection,
      auth: withoutSecrets(connection.auth),
      tls: connection.tls && withoutSecrets(connection.tls),
    }),
  deleteCommand: (connection) => ferromq("connector connection delete", [connection.name]),
  example: `echo '{"type": "bearer", "token": "SECRET"}' | ferromq connector connection create crm`,
  showsUsers: true,
  usedAs: "connection",
};

function ConnectionForm({ isSaved }: { isSaved: boolean }) {
  const { value, set } = useValue("auth");
  const type = textOf(get(value, ["type"])) as AuthType;
  const hints: Partial<Record<AuthField, string>> = t.authHints;
  const input = (key: AuthField) => {
    const isFile = FILES.includes(key);
    const isSecret = SECRETS.includes(key);
    return (
      <Text
        key={`${type} ${key}`}
        name={key}
        label={t.authFields[key]}
        secret={isSecret}
        lines={isFile ? 4 : undefined}
        notation={isFile ? plain : undefined}
        hint={isSecret && isSaved ? t.secretKept : hints[key]}
      />
    );
  };
  return (
    <>
      <Field label={shared.type}>
        <Select
          value={type}
          options={Object.entries(t.authTypes) as [AuthType, string][]}
          onChange={(type) => set({ type })}
        />
      </Field>
      <Scope at={["auth"]}>
        {AUTH_FIELDS[type].map(input)}
        {type === "oauth" && <Choice name="clientIn" label={t.clientIn} options={Object.entries(t.clientInKinds)} />}
      </Scope>
      {type !== "rocketmq" && (
        <More label={t.tlsSettings} names={["tls"]}>
          <Scope at={["tls"]}>{(type === "certificate" ? TLS_FIELDS.slice(0, 1) : TLS_FIELDS).map(input)}</Scope>
        </More>
      )}
      <Text name="description" label={shared.description} prose />
    </>
  );
}

export const destinations: Resource = {
  list: "destinations",
  icon: Globe,
  columns: () => [
    { title: "URL", class: "mono fill", cell: ({ method, url }) => `${method} ${url}` },
    { title: shared.connection, optional: true, class: "mono muted", cell: ({ connection }) => data(connection) },
    {
      title: t.rateLimit,
      optional: true,
      number: true,
      cell: ({ ratePerSecond }) => format.rate(ratePerSecond as number),
    },
  ],
  facts: (destination) => [
    ["URL", <code key="">{`${destination.method} ${destination.url}`}</code>],
    [shared.connection, data(destination.connection)],
    [t.rateLimit, format.rate(destination.ratePerSecond as number)],
    [shared.description, data(destination.description)],
    created(destination),
  ],
  initial: () => ({}),
  Form: () => (
    <>
      <Text name="url" label="URL" placeholder="https://example.com/customers/*" hint={t.destinationUrlHint} />
      <div class="fields">
        <Choice name="method" label={shared.method} options={literally("POST", "PUT", "PATCH", "GET", "DELETE")} />
        <ConnectionChoice type="http" />
      </div>
      <Text name="ratePerSecond" label={shared.ratePerSecond} notation={number} placeholder={shared.unlimited} />
      <Text name="description" label={shared.description} prose />
    </>
  ),
  needs: (action, destination) => [action, `Destination:${textOf(destination.name)}`],
  saveCommand: (destination) => applyCommand("destinations", destination),
  deleteCommand: ({ name }) => curl("DELETE", "/v1/destinations/{name}", { path: { name } }),
  example: `echo 'destinations: [{name: hook, url: "https://example.com/hook"}]' | ferromq apply -f -`,
  showsUsers: true,
  usedAs: "destination",
};
