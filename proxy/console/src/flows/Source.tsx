// The parts of a flow's form that are neither steps nor targets: its source, its name and its settings.

import { useRef, useState } from "preact/hooks";
import { ConnectionChoice, ConnectorForm } from "../editor/ConnectorForm";
import { addressOf, isBuiltIn, objectOf, typeOf } from "../editor/catalog";
import { Scope, useValue } from "../editor/draft";
import type { SampleField } from "../editor/events";
import { Choice, literally, More, Text } from "../editor/inputs";
import { get, items, type Json, type JsonObject, textOf } from "../editor/json";
import { names, number, plain } from "../editor/notations";
import { Start } from "../editor/Start";
import { timeZones, useBuses, useTopics } from "../editor/suggestions";
import { TypeChoice } from "../editor/TypeChoice";
import { t as shared } from "../editor/texts";
import { Card, Field, Select } from "../kit";
import { isStateful } from "./templates";
import { t } from "./texts";

/** Whether a flow reads another system than RocketMQ. */
export const hasOutsideSource = (definition: Json | undefined) =>
  !isBuiltIn("sources", typeOf(get(definition, ["source"])) || "rocketmq");

/** The topics or buses that a flow reads, or the address of another system. */
export function sourceNames(definition: Json | undefined): string[] {
  if (hasOutsideSource(definition)) return [addressOf(get(definition, ["source"]))];
  const config = get(definition, ["source", "config"]);
  return [get(config, ["topic"]) ?? get(config, ["bus"]) ?? []].flat().map(textOf);
}

/** The name that a flow gets unless the user types one. */
export function suggestedName(definition: JsonObject): string {
  const config = get(definition, ["targets", 0, "config"]);
  const to = textOf(get(config, ["topic"]) ?? get(config, ["bus"]));
  const outside = objectOf(definition.source).match(/\w+/g)?.join("-") ?? typeOf(definition.source);
  const from = hasOutsideSource(definition) ? outside : (sourceNames(definition)[0] ?? "new");
  const name = /^[\w-]+$/.test(to) ? (to.startsWith(from) ? to : `${from}-to-${to}`) : `${from}-flow`;
  return name.replace(/[^\w-]/g, "_").slice(0, 64);
}

export function SourceForm({ isSaved }: { isSaved: boolean }) {
  const { value, set } = useValue();
  const type = typeOf(value) || "rocketmq";
  // Each type has other parameters. They are kept here in case the user switches back.
  const shelf = useRef<Record<string, Json | undefined>>({}).current;
  const choose = (next: string) => {
    shelf[type] = value;
    const keepsStart = isBuiltIn("sources", type) && isBuiltIn("sources", next);
    set(shelf[next] ?? { type: next, config: { start: keepsStart ? get(value, ["config", "start"]) : undefined } });
  };
  return (
    <>
      <TypeChoice of="sources" label={t.sourceType} value={type} onChange={choose} />
      {isBuiltIn("sources", type) ? (
        <Messages isBus={type === "bus"} isSaved={isSaved} />
      ) : (
        <ConnectorForm key={type} of="sources" type={type} />
      )}
    </>
  );
}

function Messages({ isBus, isSaved }: { isBus: boolean; isSaved: boolean }) {
  // SQL92 cannot read the data, so the form shows it only for a flow that has it.
  const [hasSql] = useState(useValue(["config", "sql"]).value !== undefined);
  return (
    <>
      <Scope at={["config"]}>
        {isBus ? <Buses /> : <Topics isSaved={isSaved} />}
        <div class="fields">
          <Text name="tags" label={t.sourceTags} notation={plain} placeholder={t.allTags} hint={t.sourceTagsHint} />
          <Start hint={isSaved ? t.startSavedHint : undefined} />
        </div>
      </Scope>
      <More names={["config.sql", "config.group", "config.nameserver", "config.namespace", "connection"]}>
        <Scope at={["config"]}>
          {hasSql && <Text name="sql" label={t.sourceSql} notation={plain} />}
          <Text name="group" label={t.group} hint={t.groupHint} />
        </Scope>
        {!isBus && (
          <div class="fields">
            <Text name={["config", "nameserver"]} label={shared.otherCluster} placeholder="ns.example.com:9876" />
            <Text name={["config", "namespace"]} label={t.namespace} />
            <ConnectionChoice type="rocketmq" />
          </div>
        )}
      </More>
    </>
  );
}

function Topics({ isSaved }: { isSaved: boolean }) {
  return (
    <Text
      name="topic"
      label={t.sourceTopic}
      notation={names}
      suggestions={useTopics("topic")}
      hint={t.severalHint}
      autoFocus={!isSaved}
    />
  );
}

function Buses() {
  return <Text name="bus" label={t.sourceBus} notation={names} suggestions={useBuses()} hint={t.severalHint} />;
}

const sidesOf = (step: Json) => [get(step, ["join", "left"]), get(step, ["join", "right"])];

export function Settings({ name, isSaved, fields }: { name: string; isSaved: boolean; fields: SampleField[] }) {
  const { value } = useValue();
  const hasTime = items(get(value, ["steps"])).some(isStateful) || get(value, ["time"]) !== undefined;
  const timeOwners = [value, ...items(get(value, ["steps"])).flatMap(sidesOf)];
  const hasEventTime = timeOwners.some((owner) => get(owner, ["time", "path"]) !== undefined);
  const readsDatabase = ["postgres", "mysql"].includes(typeOf(get(value, ["source"])));
  return (
    <Card title={t.nameAndSettings} padded>
      <div class="fields">
        <Text name="name" label={t.flowName} placeholder={name} disabled={isSaved} />
        <Text name="description" label={shared.description} prose />
      </div>
      <div>
        {hasTime && (
          <More label={t.eventTime} names={["time", "partitions", "stateBytesMax"]}>
            <div class="fields">
              <Scope at={["time"]} fields={fields}>
                <Text name="path" label={t.timePath} paths placeholder={t.storeTime} />
                <Text name="lateness" label={t.lateness} placeholder={hasEventTime ? "5s" : "0s"} />
                <Text name="idle" label={t.idle} placeholder="5s" />
                <Choice name="unit" label={t.timeUnit} options={literally("ms", "s", "us", "ns")} />
                <Text name="format" label={t.timeFormat} notation={plain} placeholder="%d/%b/%Y:%T %z" />
                <Text name="timeZone" label={shared.timeZone} suggestions={timeZones()} />
              </Scope>
              <Text name="partitions" label={t.partitions} notation={number} placeholder="16" />
              <Text name="stateBytesMax" label={t.stateBytesMax} notation={number} placeholder="268435456" />
            </div>
          </More>
        )}
        <More label={t.failures} names={["onError", "onGap", "backlogBytesMax", "independentTables"]}>
          <div class="fields">
            <Choice name="onError" label={t.onError} options={Object.entries(t.onErrorKinds)} />
            <Choice name="onGap" label={t.onGap} options={Object.entries(t.onGapKinds)} />
            <Text name="backlogBytesMax" label={t.backlogBytesMax} notation={number} placeholder="1073741824" />
          </div>
          {readsDatabase && <IndependentTables />}
        </More>
      </div>
    </Card>
  );
}

function IndependentTables() {
  const { value, set, error } = useValue("independentTables");
  return (
    <Field label={t.independentTables} hint={t.independentTablesHint} error={error}>
      <Select
        value={value === undefined ? "default" : textOf(value)}
        options={Object.entries(t.independentTablesKinds)}
        onChange={(option) => set(option === "default" ? undefined : option === "true")}
      />
    </Field>
  );
}
