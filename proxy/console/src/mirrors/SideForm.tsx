// The part of the form that describes one of the two clusters.

import { Plus } from "lucide-preact";
import { useState } from "preact/hooks";
import { Scope, useValue } from "../editor/draft";
import { Choice, literally, More, Text } from "../editor/inputs";
import { isObject, type JsonObject, textOf } from "../editor/json";
import { plain } from "../editor/notations";
import { VISIBLE } from "../editor/suggestions";
import { t as shared } from "../editor/texts";
import { Button, Card, Checkbox, Field, Select, useGet } from "../kit";
import { connections } from "../resources/connections";
import { SaveDialog } from "../resources/Resources";
import { t } from "./texts";
import "./mirrors.css";

type Reach = keyof typeof t.reaches;

export const reachOf = (side: JsonObject): Reach =>
  side.nameserver != null ? "nameserver" : side.proxy != null ? "proxy" : "local";

export function SideForm(props: { side: "from" | "to"; isSaved: boolean; sites: (isLocal: boolean) => string[] }) {
  const { side, isSaved } = props;
  const { value, set, error, errorAt } = useValue(side);
  const fields = isObject(value) ? value : {};
  const reach = reachOf(fields);
  const label = t.sides[side];
  const choose = (next: Reach) => {
    const { nameserver, proxy, ...rest } = fields;
    const local = { site: rest.site, namespace: rest.namespace, group: rest.group };
    set(next === "local" ? local : { ...rest, [next]: nameserver ?? proxy ?? "" });
  };
  const unverified = { ...fields, trust: undefined, serverName: undefined };
  const switchTls = (on: boolean) =>
    set(on ? { ...fields, tls: true } : { ...unverified, tls: undefined, insecure: undefined, certificate: undefined });
  const switchInsecure = (on: boolean) =>
    set(on ? { ...unverified, insecure: true } : { ...fields, insecure: undefined });
  // A saved side can get another address, but it cannot move into or out of this cluster.
  const options = (Object.entries(t.reaches) as [Reach, string][]).filter(
    ([one]) => !isSaved || (one === "local") === (reach === "local"),
  );
  return (
    <Card title={side === "from" ? shared.source : shared.target} note={label.note} padded>
      <Scope at={[side]}>
        <div class="fields top">
          <Field label={label.cluster} error={errorAt === "" && error}>
            <Select value={reach} options={options} disabled={options.length === 1} onChange={choose} />
          </Field>
          <Text
            name="site"
            label={label.site}
            suggestions={props.sites(reach === "local")}
            disabled={isSaved}
            hint={isSaved ? t.isFixed : t.siteHint}
          />
        </div>
        {reach !== "local" && (
          <Text
            key={reach}
            name={reach}
            label={label[reach]}
            empty=""
            placeholder={`HOST:${reach === "proxy" ? 8080 : 9876}`}
            hint={t.addressHints[reach]}
          />
        )}
        <div class="fields top">
          {reach !== "local" && <Connection name="connection" label={label.connection} hint={t.connectionHint} />}
          <Text
            name="namespace"
            label={label.namespace}
            placeholder={shared.none}
            disabled={isSaved}
            hint={isSaved ? t.isFixed : t.namespaceHint}
          />
        </div>
        {reach !== "local" && (
          <More label={t.security} names={["tls", "trust", "serverName", "insecure", "certificate", "group"]}>
            <Checkbox label={label.tls} value={fields.tls === true} onChange={switchTls} />
            {fields.tls === true && fields.insecure !== true && (
              <>
                <Text
                  name="trust"
                  label={label.trust}
                  lines={3}
                  notation={plain}
                  placeholder="-----BEGIN CERTIFICATE-----"
                  hint={t.trustHint}
                />
                <Text name="serverName" label={label.serverName} hint={t.serverNameHint} />
              </>
            )}
            {fields.tls === true && (
              <>
                <Checkbox label={label.insecure} value={fields.insecure === true} onChange={switchInsecure} />
                <Connection name="certificate" label={label.certificate} hint={t.certificateHint} />
              </>
            )}
            <Text name="group" label={label.group} hint={t.readerHint} />
          </More>
        )}
      </Scope>
    </Card>
  );
}

/** A choice among the connections with access keys, or among those with certificates, and a button that adds one. */
function Connection({ name, label, hint }: { name: "connection" | "certificate"; label: string; hint: string }) {
  const { set } = useValue(name);
  const [isCreating, setCreating] = useState(false);
  const [type, key] = name === "connection" ? ["rocketmq", "accessKey"] : ["certificate", "certificate"];
  const all = useGet("/v1/connections", VISIBLE).data?.connections ?? [];
  const names = all.filter(({ auth }) => key in auth).map((connection) => connection.name);
  return (
    <div class="with-button">
      <Choice name={name} label={label} options={[["", shared.none], ...literally(...names)]} hint={hint} />
      <Button
        icon={Plus}
        label={t.newConnection(label)}
        needs={["Create", "Connection"]}
        onClick={() => setCreating(true)}
      />
      {isCreating && (
        <SaveDialog
          resource={{ ...connections, initial: () => ({ auth: { type } }) }}
          onSaved={(saved) => set(textOf(saved.name))}
          onClose={() => setCreating(false)}
        />
      )}
    </div>
  );
}
