// The form of a source or a target, generated from the description of its type.

import { Loaded, Notice } from "../kit";
import { resourceHref } from "../resources/links";
import { connectorDescription, parameterDescription } from "../texts/connectors";
import { type Connector, connectorOf, type Parameter, prefixOf, type Role, useCatalog } from "./catalog";
import { Scope, useValue } from "./draft";
import { Choice, Code, Flag, literally, More, Pairs, Text } from "./inputs";
import { entries, type Json, tryParse } from "./json";
import * as notations from "./notations";
import { useConnections } from "./suggestions";
import { t } from "./texts";

/** Optional parameters are shown until the form has this many. The others are behind "More settings". */
const SHOWN_MAX = 5;

/** A rule returns a list or an object as JSON text. */
const parsed = (value: Json) => (typeof value === "string" ? (tryParse(value) ?? value) : value);

const list: notations.Notation = {
  show: (value) => notations.names.show(parsed(value)),
  read: (text) => {
    const all = text.split(/[,，]/).flatMap((one) => one.trim() || []);
    return all.length ? all : undefined;
  },
};

const json: notations.Notation = { ...notations.json, show: (value) => notations.json.show(parsed(value)) };

interface Props {
  of: Role;
  type: string;
  /** The notation of a parameter that can be computed from the event. */
  computed?: notations.Notation;
}

export function ConnectorForm({ of: role, type, computed = notations.expression }: Props) {
  const [query, connector] = [useCatalog(), connectorOf(role, type)];
  const given = entries(useValue("config").value).map(([key]) => key);
  if (!connector) return <Loaded query={query}>{() => <Notice tone="warn">{t.unknownType(type)}</Notice>}</Loaded>;
  const isShort = (one: Parameter) => !prefixOf(one) && one.kind !== "longText" && one.kind !== "json";
  const all = connector.parameters;
  const shown = all.filter((one, at) => one.required || (at < SHOWN_MAX && isShort(one)));
  const others = all.filter((one) => !shown.includes(one));
  const keysOf = (one: Parameter) =>
    prefixOf(one) ? given.filter((key) => key.startsWith(prefixOf(one) ?? "")) : [one.name];
  const inputs = (parameters: readonly Parameter[]) => (
    <Scope at={["config"]}>
      {parameters.map((one) => (
        <Input key={one.name} parameter={one} hint={hintOf(role, connector, one)} computed={computed} />
      ))}
    </Scope>
  );
  return (
    <>
      <p class="muted" translate={false}>
        {withCode(connectorDescription(role, connector))}
      </p>
      {connector.credentials.length > 0 && <ConnectionChoice of={role} type={type} offersNew />}
      {inputs(shown)}
      {others.length > 0 && <More names={others.flatMap(keysOf).map((key) => `config.${key}`)}>{inputs(others)}</More>}
    </>
  );
}

/** Offers the connections that a type of source or target can use. */
export function ConnectionChoice(props: { of?: Role; type: string; offersNew?: boolean }) {
  const names = useConnections(props.type, props.of);
  const usual = connectorOf(props.of ?? "targets", props.type)?.credentials[0];
  const hint = props.offersNew && (
    <>
      {t.connectionHint}{" "}
      <a class="link" href={resourceHref("connections", { create: true, type: usual })}>
        {t.newConnection}
      </a>
    </>
  );
  return <Choice name="connection" label={t.connection} hint={hint} options={[["", t.none], ...literally(...names)]} />;
}

/** Shows the parts of a sentence that stand in backticks as code. */
export const withCode = (text: string) =>
  text.split("`").map((part, at) => (at % 2 ? <code key={at}>{part}</code> : part));

function hintOf(role: Role, connector: Connector, parameter: Parameter) {
  const { kind, required, constant, minimum, maximum } = parameter;
  const notes = [
    parameterDescription(role, connector, parameter),
    required && t.required,
    kind === "list" && t.listHint,
    kind === "duration" && t.durationHint,
    kind === "integer" && minimum != null && maximum != null && t.range(minimum, maximum),
    parameter.default && kind !== "boolean" && kind !== "choice" && t.defaultIs(parameter.default),
    !constant && t.computedHint,
  ];
  return <span translate={false}>{withCode(notes.filter(Boolean).join(" "))}</span>;
}

function Input(props: { parameter: Parameter; hint: ReturnType<typeof hintOf>; computed: notations.Notation }) {
  const { parameter, hint, computed } = props;
  const { name, kind, constant, choices } = parameter;
  const sample = parameter.example ?? parameter.default ?? undefined;
  const shared = { name, label: name, hint, placeholder: sample };
  const prefix = prefixOf(parameter);
  if (prefix)
    return <Pairs prefix={prefix} label={name} hint={hint} notation={constant ? notations.plain : computed} />;
  if (kind === "longText") {
    const long = computed === notations.expression ? notations.longExpression : computed;
    return <Code {...shared} language="text" notation={constant ? notations.plain : long} />;
  }
  if (!constant) return <Text {...shared} notation={computed} paths={!choices} suggestions={choices ?? undefined} />;
  switch (kind) {
    case "boolean":
      return <Flag {...shared} fallback={parameter.default === "true"} />;
    case "choice": {
      const usual = parameter.default;
      const others = literally(...(choices ?? []).filter((one) => one !== usual));
      return <Choice {...shared} options={[usual ? [usual, usual] : ["", t.notSet], ...others]} />;
    }
    case "integer":
      return <Text {...shared} notation={notations.number} />;
    case "list":
      return <Text {...shared} placeholder={sample && list.show(sample)} notation={list} />;
    case "json":
      return <Code {...shared} language="json" notation={json} />;
    default:
      return <Text {...shared} />;
  }
}
