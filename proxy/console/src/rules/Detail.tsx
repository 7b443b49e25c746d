// The page of one rule.

import { Ban, Copy, History, Pause, PencilLine, Play, Send, Trash2 } from "lucide-preact";
import { useState } from "preact/hooks";
import { Letters } from "../dead/Letters";
import { Definition } from "../editor/Definition";
import { filterSummary } from "../editor/Filter";
import { get, items, textOf } from "../editor/json";
import { StateCommand } from "../editor/StateCommand";
import { t as shared } from "../editor/texts";
import {
  Button,
  Card,
  common,
  ErrorNote,
  Freshness,
  format,
  HistoryPlot,
  href,
  Loaded,
  Menu,
  Notice,
  Page,
  PeriodPicker,
  Tabs,
  toast,
  useAction,
  useGet,
  useQuery,
} from "../kit";
import { resourceHref } from "../resources/links";
import { translated } from "../texts/reports";
import { DeleteDialog, DisableDialog, ResumeDialog, ruleCommand, setState } from "./dialogs";
import { Times } from "./Editor";
import { Events } from "./Events";
import { RuleState, rateOf, useTargetRates } from "./List";
import { loadRule, onRule, type Rule, type RuleName, ruleHref, rulePath, trigger, writable } from "./model";
import { PublishDialog } from "./PublishDialog";
import { Summary } from "./Summary";
import { t } from "./texts";

const VERBS = { enabled: "pause", paused: "resume", disabled: "enable" } as const;
const DIALOGS = { disable: DisableDialog, resume: ResumeDialog, delete: DeleteDialog };

export function Detail({ id, tab = "overview" }: { id: RuleName; tab?: string }) {
  const query = useQuery(id, (signal) => loadRule(id, signal));
  const rates = useTargetRates();
  const sources = useGet("/v1/dead-letters", { query: { kind: "rule", q: id.name, limit: 1000 } }).data?.items;
  const dead = sources?.filter((source) => source.bus === id.bus && source.name === id.name);
  const deadCount = dead?.reduce((sum, source) => sum + source.count, 0);
  const failures = useGet("/v1/findings", {}, { refreshMs: 15_000 }).data?.items.filter(
    ({ code, values }) => code === "targetFailing" && values.bus === id.bus && values.rule === id.name,
  );
  const [dialog, setDialog] = useState<keyof typeof DIALOGS | "publish">();
  const rule = query.data;
  const verb = VERBS[rule?.state ?? "enabled"];
  const toggle = useAction(async () => {
    await setState(id, verb);
    toast((verb === "pause" ? t.rulePaused : t.ruleEnabled)(id.name));
  });
  const update = onRule("Update", id);
  const publish = {
    label: t.publishEvent,
    icon: Send,
    needs: ["Pub", `Bus:${id.bus}`] as const,
    onClick: () => setDialog("publish"),
  };
  const actions = rule && (
    <>
      <Freshness query={query} />
      <Button
        icon={verb === "pause" ? Pause : Play}
        needs={update}
        busy={toggle.busy}
        onClick={verb === "resume" ? () => setDialog("resume") : toggle.run}
      >
        {verb === "pause" ? shared.pause : verb === "resume" ? shared.resume : t.enable}
      </Button>
      <Button kind="primary" icon={PencilLine} needs={update} href={ruleHref(id, "edit")}>
        {shared.edit}
      </Button>
      <Menu
        items={[
          publish,
          {
            label: t.replay,
            icon: History,
            needs: ["Update", `Bus:${id.bus}`],
            href: resourceHref("replays", { bus: id.bus, rule: id.name, create: true }),
          },
          {
            label: shared.duplicate,
            icon: Copy,
            needs: ["Create", "Rule"],
            href: href(["rules", "new"], { bus: id.bus, from: id.name }),
          },
          rule.state !== "disabled" && {
            label: t.disable,
            icon: Ban,
            needs: update,
            onClick: () => setDialog("disable"),
          },
          { label: shared.delete, icon: Trash2, needs: onRule("Delete", id), onClick: () => setDialog("delete") },
        ]}
      />
    </>
  );
  const note = rule && (
    <span translate={false}>
      {rule.description ? `${textOf(rule.description)} · ` : ""}
      <a class="link" href={resourceHref("buses", { name: id.bus })}>
        {t.onBus(id.bus)}
      </a>
      {" · "}
      <code>{trigger(rule).slice(0, 300)}</code>
    </span>
  );
  const tabs = [
    { id: "overview", label: t.overview, href: ruleHref(id) },
    { id: "traffic", label: t.traffic, href: ruleHref(id, "traffic") },
    {
      id: "dead-letters",
      label: common.pages["dead-letters"],
      href: ruleHref(id, "dead-letters"),
      badge: deadCount ? format.count(deadCount) : null,
      tone: "bad" as const,
    },
    { id: "definition", label: shared.definition, href: ruleHref(id, "definition") },
  ];
  const Open = dialog && dialog !== "publish" && DIALOGS[dialog];
  const close = () => setDialog(undefined);
  return (
    <Page
      title={id.name}
      parent={{ label: common.pages.rules, href: href(["rules"]) }}
      badges={rule && <RuleState rule={rule} isFailing={Boolean(failures?.length || rateOf(rates, id, "failed"))} />}
      note={note}
      actions={actions}
    >
      <ErrorNote error={toggle.error} />
      <Loaded query={query}>
        {(rule) => (
          <>
            <Tabs tabs={tabs} current={tab} />
            {failures?.slice(0, 5).map(({ values }) => (
              <Notice key={values.target} tone="bad">
                <b>{t.targetFails(String(values.target))}</b>{" "}
                <span translate={false}>{translated(String(values.error))}</span>
              </Notice>
            ))}
            {tab === "dead-letters" ? (
              <Letters consumer={{ kind: "rule", ...id }} />
            ) : tab === "definition" ? (
              <Definition list="rules" name={id.name} value={writable(rule)} />
            ) : tab === "traffic" ? (
              <Traffic rule={rule} />
            ) : (
              <>
                <Summary rule={rule} rates={rates} dead={dead} />
                {rule.schedule && <Schedule rule={rule} />}
                {(!rule.schedule || filterSummary(rule)) && (
                  <Events
                    rule={rule}
                    publish={
                      <Button {...publish} label={undefined}>
                        {publish.label}
                      </Button>
                    }
                  />
                )}
                <StateCommand verb={verb} text={ruleCommand(verb, id)} />
              </>
            )}
          </>
        )}
      </Loaded>
      {Open && <Open rule={id} onClose={close} />}
      {dialog === "publish" && <PublishDialog bus={id.bus} onClose={close} />}
    </Page>
  );
}

function Schedule({ rule }: { rule: Rule }) {
  const query = useGet("/v1/buses/{bus}/rules/{rule}/times", { path: rulePath(rule) });
  const last = query.data?.last;
  return (
    <Card title={t.schedule} note={last && t.lastFired(format.relative(Date.parse(last)))} padded>
      <Loaded query={query}>
        {({ next }) => (
          <div>
            <Times times={next} />
          </div>
        )}
      </Loaded>
    </Card>
  );
}

const PLOTS_MAX = 6;

function Traffic({ rule }: { rule: Rule }) {
  const series = [
    { metric: "eventsDelivered", label: t.delivered },
    { metric: "eventsFailed", label: t.failed, color: "p4" },
    { metric: "eventsDead", label: common.pages["dead-letters"], color: "bad" },
  ] as const;
  const names = items(rule.targets).map((target) => textOf(get(target, ["name"])));
  return (
    <>
      <div class="row wrap">
        <PeriodPicker />
      </div>
      <HistoryPlot title={t.deliveries} note={t.eventsPerSecond} select={rulePath(rule)} series={series} />
      {names.length > 1 && (
        <div class="halves">
          {names.slice(0, PLOTS_MAX).map((target) => (
            <HistoryPlot
              key={target}
              title={t.ofTarget(target)}
              select={{ ...rulePath(rule), target }}
              series={series}
              height={160}
            />
          ))}
        </div>
      )}
    </>
  );
}
