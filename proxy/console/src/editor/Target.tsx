// The form of one target, for rules and flows.

import { FileText, Globe, Layers, type LucideIcon, Plug, Split, Terminal } from "lucide-preact";
import { useRef } from "preact/hooks";
import { Field, Select } from "../kit";
import { ConnectionChoice, ConnectorForm } from "./ConnectorForm";
import { addressOf, type Connector, connectorOf, isBuiltIn, missingParameter, typeOf as nameOfType } from "./catalog";
import { Scope, useValue } from "./draft";
import { Edits } from "./Edits";
import { Filter } from "./Filter";
import { Choice, Code, Flag, literally, More, Pairs, Text } from "./inputs";
import { entries, firstInvalid, get, isObject, items, type Json, type JsonObject, type Mistake, textOf } from "./json";
import * as notations from "./notations";
import { useBuses, useDestinations, useTopics } from "./suggestions";
import { TypeChoice } from "./TypeChoice";
import { t } from "./texts";

export type Owner = "rule" | "flow";

const ICONS = { http: Globe, rocketmq: Layers, bus: Split, file: FileText, stdout: Terminal };
type Type = keyof typeof ICONS;
const MAIN_PARAMETER = { http: "url", rocketmq: "topic", bus: "bus", file: "path", stdout: undefined };
const DELIVERY = ["name", "order", "concurrency", "ratePerSecond", "timeoutMs", "retry", "batch", "ownPosition"];

const typeOf = (target: Json | undefined) => nameOfType(target) as Type;

export const targetIcon = (target: Json | undefined): LucideIcon => ICONS[typeOf(target)] ?? Plug;

/** The receiver of a target in a few words, such as its URL. A password in the URL is not shown. */
export function targetAddress(target: Json | undefined): string {
  if (!isBuiltIn("targets", typeOf(target))) return addressOf(target);
  const main = get(target, ["destination"]) ?? get(target, ["config", MAIN_PARAMETER[typeOf(target)] ?? ""]);
  return main === undefined
    ? t.targetTypes[typeOf(target)]
    : notations.parameter.show(main).replace(/\/\/[^/@]*@/, "//");
}

/** The first target that has an input without a value, or that does not say where its events go. */
export function unfinishedTarget(targets: Json | undefined): Mistake | undefined {
  for (const [at, target] of items(targets).entries()) {
    const invalid = firstInvalid(target, ["targets", at]);
    const main = MAIN_PARAMETER[typeOf(target)];
    if (invalid) return invalid;
    const missing = !isBuiltIn("targets", typeOf(target)) && missingParameter("targets", target, `targets[${at}]`);
    if (missing) return missing;
    if (main && (get(target, ["config", main]) ?? get(target, ["destination"])) === undefined) {
      return { field: `targets[${at}].config.${main}`, reason: t.needsReceiver, unfinished: true };
    }
    if (textOf(get(target, ["when"])) === "{}")
      return { field: `targets[${at}].when`, reason: t.needsCondition, unfinished: true };
  }
  return undefined;
}

/** A target whose name differs from those of the others. */
export function newTarget(others: readonly Json[], type: string): JsonObject {
  const taken = others.map((other) => get(other, ["name"]));
  let number = others.length + 1;
  while (taken.includes(`target-${number}`)) number++;
  return { name: others.length ? `target-${number}` : "target", type };
}

export function Target({ owner }: { owner: Owner }) {
  const { value, set } = useValue();
  const type = typeOf(value);
  // Each type has other parameters. They are kept here in case the user switches back.
  const shelf = useRef<Record<string, JsonObject>>({}).current;
  const choose = (next: string) => {
    const { config, connection, destination, ...common } = value as JsonObject;
    shelf[type] = { config, connection, destination };
    set({ ...common, type: next, ...shelf[next] });
  };
  const notation = owner === "rule" ? notations.parameter : notations.expression;
  const isGenerated = !isBuiltIn("targets", type);
  const main = MAIN_PARAMETER[type];
  const details = entries(get(value, ["config"])).flatMap(([key]) => (key === main ? [] : [`config.${key}`]));
  return (
    <>
      <TypeChoice of="targets" label={t.targetType} value={type} onChange={choose} />
      {isGenerated && <ConnectorForm key={type} of="targets" type={type} computed={notation} />}
      {type === "http" && <HttpReceiver notation={notation} />}
      <Scope at={["config"]}>
        {type === "rocketmq" && <TopicReceiver notation={notation} />}
        {type === "bus" && <BusReceiver notation={notation} />}
        {type === "file" && (
          <Text name="path" label={t.fileName} hint={t.fileHint} placeholder="events.log" notation={notation} />
        )}
      </Scope>
      {owner === "flow" && <When />}
      <div>
        {isGenerated ? (
          <More label={t.targetEdits} names={["edits"]}>
            <Edits label={t.targetEdits} ofRule={owner === "rule"} />
          </More>
        ) : (
          <More
            key={type}
            label={t.content}
            names={[...details, "edits", "destination", ...(type === "rocketmq" ? ["connection"] : [])]}
          >
            <Scope at={["config"]}>
              <Code
                name="body"
                language="text"
                label={t.body}
                hint={t.bodyHint}
                placeholder={t.bodyDefaults[type]}
                notation={owner === "rule" ? notation : notations.longExpression}
              />
            </Scope>
            {type === "http" && <HttpDetails notation={notation} />}
            {type === "rocketmq" && <TopicDetails notation={notation} />}
            <Edits label={t.targetEdits} ofRule={owner === "rule"} />
          </More>
        )}
        <More label={t.delivery} names={DELIVERY} filled={["order", "ratePerSecond", "batch"]}>
          <Delivery owner={owner} connector={connectorOf("targets", type)} />
        </More>
      </div>
    </>
  );
}

type Part = { notation: notations.Notation };

function HttpReceiver({ notation }: Part) {
  const usesDestination = useValue("destination").value !== undefined;
  return (
    <div class="fields">
      <Text
        class="wide"
        name={["config", "url"]}
        label="URL"
        placeholder={usesDestination ? t.fromDestination : "https://example.com/orders"}
        notation={notation}
      />
      <ConnectionChoice type="http" />
    </div>
  );
}

function TopicReceiver({ notation }: Part) {
  return (
    <Text
      name="topic"
      label={t.targetTopic}
      suggestions={useTopics("topic")}
      hint={t.targetTopicHint}
      notation={notation}
    />
  );
}

function BusReceiver({ notation }: Part) {
  return <Text name="bus" label={t.targetBus} suggestions={useBuses()} notation={notation} />;
}

function HttpDetails({ notation }: Part) {
  const destinations = useDestinations();
  const destination = useValue("destination").value;
  const formats = (["binary", "structured", "data"] as const).map((format) => [format, t.formats[format]] as const);
  const hasStars = entries(useValue("config").value).some(([key]) => key.startsWith("path."));
  return (
    <>
      {(destinations.length > 0 || destination) && (
        <Choice name="destination" label={t.destination} options={[["", t.none], ...literally(...destinations)]} />
      )}
      <Scope at={["config"]}>
        <div class="fields">
          <Text
            name="method"
            label={t.method}
            placeholder="POST"
            suggestions={["POST", "PUT", "PATCH", "GET", "DELETE"]}
            notation={notation}
          />
          <Choice name="format" label={t.format} options={formats} />
          <Text name="contentType" label={t.contentType} notation={notation} />
        </div>
        <Pairs prefix="header." label={t.headers} hint={t.headersHint} notation={notation} />
        <Pairs prefix="query." label={t.queryParameters} notation={notation} />
        {(hasStars || destination) && (
          <Pairs prefix="path." label={t.pathParameters} keyPlaceholder="1" notation={notation} />
        )}
      </Scope>
    </>
  );
}

function TopicDetails({ notation }: Part) {
  const { value } = useValue();
  const isRemote = get(value, ["config", "nameserver"]) ?? get(value, ["connection"]);
  return (
    <>
      <Scope at={["config"]}>
        <div class="fields">
          <Text name="tags" label={t.tag} paths notation={notation} />
          <Text name="keys" label={t.keys} paths notation={notation} />
          <Text name="group" label={t.messageGroup} paths notation={notation} />
        </div>
        <Pairs prefix="property." label={t.properties} notation={notation} />
      </Scope>
      <div class="fields">
        <Text name={["config", "nameserver"]} label={t.otherCluster} placeholder="ns.example.com:9876" />
        {isRemote && <ConnectionChoice type="rocketmq" />}
      </div>
    </>
  );
}

function When() {
  const { value, set, error } = useValue("when");
  const kind = value === undefined ? "always" : value === "otherwise" ? "otherwise" : "matching";
  const values = { always: undefined, matching: {}, otherwise: "otherwise" };
  const options = (["always", "matching", "otherwise"] as const).map((one) => [one, t.whenKinds[one]] as const);
  return (
    <>
      <Field label={t.when} error={kind === "otherwise" && error}>
        <Select value={kind} options={options} onChange={(next) => set(values[next])} />
      </Field>
      {kind === "matching" && (
        <Scope at={["when"]}>
          <Filter inFlow />
        </Scope>
      )}
    </>
  );
}

function Delivery({ owner, connector }: { owner: Owner; connector?: Connector }) {
  const batch = useValue("batch");
  const orders = (["none", "key", "queue"] as const).map((order) => [order, t.orders[order]] as const);
  const profiles = (["EXPONENTIAL_DECAY_RETRY", "BACKOFF_RETRY"] as const).map(
    (one) => [one, t.profiles[one]] as const,
  );
  const { number, numbers } = notations;
  // A batch consists of its count, so an empty count removes the whole setting.
  const count: notations.Notation = {
    show: (value) => textOf(get(value, ["count"])),
    read: (text) => ({ ...(isObject(batch.value) ? batch.value : {}), count: number.read(text) }),
  };
  return (
    <>
      <div class="fields">
        <Text name="name" label={t.targetName} />
        <Choice name="order" label={t.order} options={owner === "rule" ? orders : orders.slice(1)} />
        <Text name="concurrency" label={t.concurrency} placeholder="32" notation={number} />
        <Text name="ratePerSecond" label={t.ratePerSecond} placeholder={t.unlimited} notation={number} />
        <Text
          name="timeoutMs"
          label={t.timeoutMs}
          placeholder={String(connector?.timeoutMs ?? 10000)}
          notation={number}
        />
        <Text name="batch" label={t.batchCount} placeholder={String(connector?.batch?.count ?? 1)} notation={count} />
        {batch.value !== undefined && (
          <Text name={["batch", "windowMs"]} label={t.batchWindowMs} placeholder="100" notation={number} />
        )}
      </div>
      {owner === "rule" && (
        <>
          <Scope at={["retry"]}>
            <Choice name="profile" label={t.retries} options={profiles} />
            <div class="fields">
              <Text name="attempts" label={t.attempts} placeholder={t.unlimited} notation={number} />
              <Text name="ageSeconds" label={t.ageSeconds} placeholder="86400" notation={number} />
              <Text name="statuses" label={t.statuses} placeholder="401, 404" notation={numbers} />
            </div>
          </Scope>
          <div class="field">
            <Flag name="deadLetters" label={t.keepDeadLetters} fallback />
            <Flag name="ownPosition" label={t.ownPosition} />
          </div>
        </>
      )}
    </>
  );
}
