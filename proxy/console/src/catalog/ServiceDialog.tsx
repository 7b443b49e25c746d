// The form of a service, and the dialog that assigns a discovered producer or group to a service.
import { Plus, X } from "lucide-preact";
import { useState } from "preact/hooks";
import {
  ActionDialog,
  Button,
  Combo,
  ErrorNote,
  Field,
  go,
  type Schema,
  Select,
  TextArea,
  TextInput,
  toast,
  useQuery,
} from "../kit";
import { findService } from "./find";
import { serviceHref } from "./links";
import { declare, declareCommand, type TypeName } from "./model";
import { OwnerField, useNames, useValues } from "./parts";
import { t } from "./texts";

export type TypeRef = Schema<"TypeRef">;

export const CLAIMS = ["groups", "users", "sources", "addresses"] as const;
export type Claim = { list: (typeof CLAIMS)[number]; name: string };

/** Stands for all types of a channel in the form. */
const ALL = "*";

export const covers = (declared: TypeRef, { channel, type }: TypeRef) =>
  declared.channel === channel && (declared.type == null || declared.type === type);

const unlessEmpty = <Item,>(items: Item[]) => (items.length > 0 ? items : undefined);

const namesOf = (text: string) => unlessEmpty(text.split("\n").flatMap((line) => line.trim() || []));

export function ServiceDialog({ service, onClose }: { service?: Schema<"CatalogService">; onClose: () => void }) {
  const stored = service?.declaration;
  const lines = (key: Claim["list"]) => stored?.[key]?.join("\n") ?? "";
  const [form, bind] = useValues(() => ({
    name: stored?.name ?? "",
    owner: stored?.owner ?? "",
    description: stored?.description ?? "",
    groups: lines("groups"),
    users: lines("users"),
    sources: lines("sources"),
    addresses: lines("addresses"),
    sends: stored?.sends ?? [],
    receives: stored?.receives ?? [],
    revision: (stored?.revision ?? 0) as number | undefined,
  }));
  const name = stored?.name ?? form.name.trim();
  const declaration = {
    name,
    owner: form.owner.trim() || undefined,
    description: form.description || undefined,
    ...Object.fromEntries(CLAIMS.map((key) => [key, namesOf(form[key])])),
    sends: unlessEmpty(form.sends),
    receives: unlessEmpty(form.receives),
    revision: form.revision,
  };
  const channels = useNames("channels");
  return (
    <ActionDialog
      wide
      title={stored ? t.editTitle(name) : t.create.services}
      action={t.save}
      needs="super"
      command={declareCommand("services", declaration)}
      onContinue={stored && (() => bind("revision").onChange(undefined))}
      run={() => declare("services", declaration)}
      onDone={() => go(serviceHref(name))}
      onClose={onClose}
    >
      <div class="fields">
        <Field label={t.name}>
          <TextInput required disabled={Boolean(stored)} {...bind("name")} />
        </Field>
        <OwnerField {...bind("owner")} />
      </div>
      <Field label={t.description}>
        <TextArea rows={2} {...bind("description")} />
      </Field>
      <div class="fields">
        {CLAIMS.map((key) => (
          <Field key={key} label={t.claims[key]}>
            <TextArea mono rows={2} {...bind(key)} />
          </Field>
        ))}
      </div>
      <p class="muted small">{t.claimsHint}</p>
      <TypeRefs label={t.sends} channels={channels} observed={service?.observedSends} {...bind("sends")} />
      <TypeRefs label={t.receives} channels={channels} observed={service?.observedReceives} {...bind("receives")} />
    </ActionDialog>
  );
}

function TypeRefs(props: {
  label: string;
  channels: string[];
  observed?: TypeRef[];
  value: TypeRef[];
  onChange: (rows: TypeRef[]) => void;
}) {
  const { value: rows, onChange } = props;
  const undeclared = props.observed?.filter((one) => !rows.some((row) => covers(row, one))) ?? [];
  return (
    <fieldset class="field pair-list" aria-label={props.label}>
      <span>{props.label}</span>
      {rows.map((row, at) => (
        <div key={at} class="row">
          <Combo
            mono
            required
            label={t.channel}
            placeholder="topic:orders"
            suggestions={props.channels}
            value={row.channel}
            onChange={(channel) => onChange(rows.with(at, { ...row, channel }))}
          />
          <TextInput
            mono
            label={t.type}
            placeholder={t.noTag}
            value={row.type ?? ALL}
            onChange={(type) => onChange(rows.with(at, { ...row, type: type === ALL ? undefined : type }))}
          />
          <Button kind="quiet" icon={X} label={t.remove(row.channel)} onClick={() => onChange(rows.toSpliced(at, 1))} />
        </div>
      ))}
      {rows.length > 0 && <p class="muted small">{t.allTypesHint}</p>}
      <p class="row wrap">
        <Button kind="link" compact icon={Plus} onClick={() => onChange([...rows, { channel: "" }])}>
          {t.addType}
        </Button>
        {undeclared.length > 0 && (
          <Button kind="link" compact icon={Plus} onClick={() => onChange([...rows, ...undeclared])}>
            {t.addObserved(undeclared.length)}
          </Button>
        )}
      </p>
    </fieldset>
  );
}

/** Adds one of `claims`, and the type that it sends or receives, to a new or an existing service. */
export function ClaimDialog(props: { claims: Claim[]; use: "sends" | "receives"; of: TypeName; onClose: () => void }) {
  const { use, of } = props;
  const [claims] = useState(props.claims);
  const [form, bind] = useValues(() => ({ at: "0", service: "" }));
  const [claim, name] = [claims[Number(form.at)] as Claim, form.service.trim()];
  const found = useQuery(name || null, (signal) => findService(name, signal), { delayMs: 150 });
  const stored: Schema<"ServiceDeclaration"> = found.data?.declaration ?? { name };
  const [used, types] = [{ channel: of.channel, type: of.type }, stored[use] ?? []];
  const declaration = {
    ...stored,
    [claim.list]: [...new Set([...(stored[claim.list] ?? []), claim.name])],
    [use]: types.some((one) => covers(one, used)) ? types : [...types, used],
    revision: stored.revision ?? 0,
  };
  const options = claims.map(({ list, name }, at) => [String(at), `${t.claimKinds[list]} ${name}`] as const);
  return (
    <ActionDialog
      title={t.addToService}
      action={t.add}
      needs="super"
      disabled={name !== "" && found.data === undefined}
      command={declareCommand("services", declaration)}
      run={() => declare("services", declaration)}
      onDone={() => toast(t.saved, { action: { label: t.openService, run: () => go(serviceHref(name)) } })}
      onClose={props.onClose}
    >
      <Field label={t.service} hint={found.data ? t.extendsService : t.serviceHint}>
        <Combo required suggestions={useNames("services")} {...bind("service")} />
      </Field>
      <Field label={use === "sends" ? t.producer : t.consumer}>
        <Select options={options} {...bind("at")} />
      </Field>
      <ErrorNote error={found.error} retry={found.reload} />
    </ActionDialog>
  );
}
