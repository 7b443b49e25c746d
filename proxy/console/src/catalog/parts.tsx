// The small parts that the catalogue's pages share.
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import {
  ActionDialog,
  Badge,
  Combo,
  common,
  curl,
  Field,
  format,
  go,
  type Permission,
  request,
  type Schema,
  Select,
  shownName,
  toast,
  useGet,
} from "../kit";
import { type Pair, PairList } from "../messages/PairList";
import { channelHref, listHref, serviceHref, teamHref, typeHref } from "./links";
import { type DeclarationList, isBus, nameOf, typeLabel } from "./model";
import { t } from "./texts";
import "./catalog.css";

/** The most items that a list returns at once. */
export const PAGE_MAX = 1000;

export const parent = () => ({ label: common.pages.catalog, href: listHref() });

export const Unknown = () => <span class="muted">{format.UNKNOWN}</span>;

/** A name or a text of a user, as a link if it has an address. */
export function Name({ to, children }: { to?: string; children: ComponentChildren }) {
  return to ? (
    <a class="link" href={to} translate={false}>
      {children}
    </a>
  ) : (
    <span translate={false}>{children}</span>
  );
}

type Optional = { name: string | null | undefined };

export const Owner = ({ name }: Optional) => (name ? <Name to={teamHref(name)}>{name}</Name> : <Unknown />);

export const ServiceLink = ({ name }: Optional) => (name ? <Name to={serviceHref(name)}>{name}</Name> : <Unknown />);

/** A topic or bus under the name that it has on the other pages, without the prefix that the API needs. */
export function ChannelName({ name, to }: Optional & { to?: string }) {
  if (!name) return <Unknown />;
  return (
    <>
      <Name to={to}>{shownName(nameOf(name))}</Name> {isBus(name) && <Badge>{t.nodeKinds.bus}</Badge>}
    </>
  );
}

export const ChannelLink = ({ name }: Optional) => (
  <ChannelName name={name} to={name ? channelHref(name) : undefined} />
);

export function TypeLink({ channel, type }: { channel: string; type: string }) {
  return <Name to={typeHref(channel, type)}>{typeLabel(type)}</Name>;
}

export function TypeState({ state }: { state: Schema<"TypeState"> | null | undefined }) {
  if (!state) return <span class="muted">{t.discovered}</span>;
  return <Badge tone={state === "deprecated" ? "warn" : undefined}>{t.states[state]}</Badge>;
}

export function Labels({ labels = {} }: { labels?: Record<string, string> }) {
  const pairs = Object.entries(labels).map(([name, value]) => `${name}=${value}`);
  return pairs.length > 0 ? <code>{pairs.join(", ")}</code> : <Unknown />;
}

export function LabelsField(props: { value: Pair[]; onChange: (pairs: Pair[]) => void }) {
  return <PairList label={t.labels} add={t.addLabel} pairs={props.value} onChange={props.onChange} />;
}

export function labelsOf(pairs: Pair[]): Record<string, string> | undefined {
  const named = pairs.filter(([name]) => name);
  return named.length > 0 ? Object.fromEntries(named) : undefined;
}

export function useNames(list: "teams" | "services" | "channels"): string[] {
  const { data } = useGet(`/v1/catalog/${list}`, { query: { limit: PAGE_MAX } }, { refreshMs: 0 });
  return data?.items.map((item) => ("channel" in item ? item.channel : item.declaration.name)) ?? [];
}

type Input = { value: string; onChange: (value: string) => void };

export function OwnerField({ hint = t.ownerHint, ...input }: Input & { hint?: string }) {
  return (
    <Field label={t.owner} hint={hint}>
      <Combo suggestions={useNames("teams")} {...input} />
    </Field>
  );
}

/** Limits a list to one team. It appears when there are teams. */
export function OwnerFilter({ value, onChange }: Input) {
  const names = [...new Set([...useNames("teams"), value])].filter(Boolean);
  if (names.length === 0) return null;
  const options = names.map((name) => [name, name] as const);
  return (
    <span class="contents" translate={false}>
      <Select label={t.owner} value={value} options={[["", t.allOwners], ...options]} onChange={onChange} />
    </span>
  );
}

/** The values of a form, and a function that connects one of them to its input. */
export function useValues<Values extends object>(initial: () => Values) {
  const [values, setValues] = useState(initial);
  const bind = <Key extends keyof Values>(key: Key) => ({
    value: values[key],
    onChange: (value: Values[Key]) => setValues((old) => ({ ...old, [key]: value })),
  });
  return [values, bind] as const;
}

export function DeleteDeclaration(props: {
  list: DeclarationList;
  name: string;
  query: Record<string, string>;
  needs: Permission;
  /** Says what is lost. */
  effect: string;
  onClose: () => void;
}) {
  const { list, name, query } = props;
  const route = `/v1/catalog/${list}`;
  return (
    <ActionDialog
      title={t.deleteTitle(name)}
      action={t.delete}
      confirmName={name}
      needs={props.needs}
      command={curl("DELETE", route, { query })}
      dryRun={{
        key: query,
        load: (signal) => request("DELETE", route, { query: { ...query, dryRun: true }, signal }),
        show: () => props.effect,
      }}
      run={() => request("DELETE", route, { query })}
      onDone={() => {
        toast(t.deleted(name));
        // The page of a topic does not depend on its declaration.
        if (list !== "channels") go(listHref(list === "types" ? undefined : list), { replace: true });
      }}
      onClose={props.onClose}
    />
  );
}
