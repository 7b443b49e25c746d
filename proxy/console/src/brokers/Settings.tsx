// The settings of a broker group, compared with the other brokers, and the dialog that changes one.
import { useState } from "preact/hooks";
import { language } from "../frame/preferences";
import {
  ActionDialog,
  type Answer,
  Badge,
  Checkbox,
  Empty,
  Facts,
  Field,
  ferromq,
  format,
  get,
  hrefWith,
  ListCard,
  Notice,
  param,
  put,
  setParams,
  TextInput,
  toast,
  usePagedList,
} from "../kit";
import descriptions from "../texts/settings.zh";
import { UPDATE } from "./dialogs";
import { t } from "./texts";

type Setting = Answer<"/v1/brokers/{broker}/settings">["items"][number];

const describe = ({ key, description }: Setting) =>
  description && ((language.value === "zh" && descriptions.get(key)) || description);

export function Settings({ name, differences }: { name: string; differences: number }) {
  const differing = param("differing") === "true";
  const ignored = param("ignored") === "true";
  const list = usePagedList(
    [name, differing, ignored],
    (query, signal) =>
      get("/v1/brokers/{broker}/settings", {
        path: { broker: name },
        // A search also finds the settings without effect, so that the page can say why they do nothing.
        query: { ...query, differing, effective: !(ignored || differing || query.q) },
        signal,
      }),
    { limit: 15 },
  );
  const chosen = list.data?.items.find(({ key }) => key === param("setting"));
  const others = ({ others }: Setting) =>
    others.map(({ broker, address, value }) => `${broker} ${address}: ${value ?? format.UNKNOWN}`).join(", ");
  return (
    <>
      <div class="row wrap">
        <h2>{t.settings}</h2>
        <span class="muted">{t.settingsNote}</span>
      </div>
      <ListCard<Setting>
        list={list}
        label={t.settings}
        filter={t.filterSettings}
        tools={
          <>
            <Checkbox
              label={t.onlyDiffering(differences)}
              value={differing}
              onChange={(on) => setParams({ differing: on, after: null })}
            />
            <Checkbox
              label={t.withIgnored}
              value={ignored}
              onChange={(on) => setParams({ ignored: on, after: null })}
            />
          </>
        }
        rowKey={({ key }) => key}
        rowHref={({ key }) => hrefWith({ setting: key })}
        columns={[
          { title: t.key, class: "mono", cell: ({ key }) => key },
          {
            title: t.value,
            class: list.data?.items.some(({ description }) => description) ? "mono short" : "mono fill",
            cell: ({ value }) => value || <span class="muted">{format.UNKNOWN}</span>,
          },
          list.data?.items.some(({ effect }) => effect) && {
            title: t.effect,
            optional: !list.data.items.some(({ effect }) => effect === "none"),
            class: "muted",
            cell: ({ effect }) =>
              effect === "none" ? (
                <Badge tone="warn">{t.effects.none}</Badge>
              ) : effect ? (
                t.effects[effect]
              ) : (
                format.UNKNOWN
              ),
          },
          list.data?.items.some(({ description }) => description) && {
            title: t.description,
            class: "muted fill lines",
            optional: true,
            cell: describe,
          },
          list.data?.items.some(({ others }) => others.length > 0) && {
            title: t.otherBrokers,
            class: "mono warn",
            cell: others,
          },
        ]}
        empty={<Empty>{t.noDifferences}</Empty>}
      />
      {chosen && <SettingDialog key={chosen.key} name={name} setting={chosen} />}
    </>
  );
}

function SettingDialog({ name, setting }: { name: string; setting: Setting }) {
  const { key, value: old, others, effect } = setting;
  const [value, setValue] = useState(old ?? "");
  const isFixed = effect === "start";
  const call = (dryRun: boolean, signal?: AbortSignal) =>
    put("/v1/brokers/{broker}/settings/{key}", {
      path: { broker: name, key },
      query: { dryRun },
      body: { value },
      signal,
    });
  const suggestions = /^(true|false)$/.test(old ?? "")
    ? ["true", "false"]
    : others.flatMap((other) => other.value ?? []);
  return (
    <ActionDialog
      title={t.settingTitle(name)}
      action={t.save}
      needs={UPDATE}
      disabled={isFixed || (value === (old ?? "") && !others.some(({ broker }) => broker === name))}
      command={isFixed ? undefined : ferromq("cluster broker config", [name, key, value])}
      dryRun={{
        key: isFixed ? null : [key, value],
        load: (signal) => call(true, signal),
        show: ({ before }) => (
          <Facts
            facts={before.map((one) => [
              one.address,
              <code key={one.address}>{`${one.value ?? format.UNKNOWN} → ${value}`}</code>,
            ])}
          />
        ),
      }}
      run={() => call(false)}
      onDone={() => toast(effect === "none" ? t.savedIgnored(key) : t.saved(key))}
      onClose={() => setParams({ setting: null })}
    >
      {effect === "none" && <Notice tone="warn">{t.ignoredText}</Notice>}
      {isFixed && <Notice tone="warn">{t.startText}</Notice>}
      {setting.description && <p>{describe(setting)}</p>}
      {setting.default != null && <Facts facts={[[t.defaultValue, <code key={key}>{setting.default}</code>]]} />}
      <Field label={key} hint={isFixed ? undefined : t.settingHint}>
        <TextInput mono disabled={isFixed} value={value} onChange={setValue} suggestions={[...new Set(suggestions)]} />
      </Field>
    </ActionDialog>
  );
}
