// The page of one flow.

import { Copy, Pause, PencilLine, Play, PlugZap, RotateCcw, Trash2 } from "lucide-preact";
import { useState } from "preact/hooks";
import { Letters } from "../dead/Letters";
import { Definition } from "../editor/Definition";
import { items, textOf } from "../editor/json";
import { StateCommand } from "../editor/StateCommand";
import { t as shared } from "../editor/texts";
import { useTrends } from "../editor/trends";
import {
  Button,
  common,
  ErrorNote,
  Figures,
  Freshness,
  ferromq,
  format,
  HistoryPlot,
  href,
  Loaded,
  Menu,
  Notice,
  Page,
  PeriodPicker,
  type Permission,
  post,
  Tabs,
  toast,
  useAction,
  useGet,
  useQuery,
  useRates,
} from "../kit";
import { reportText } from "../texts/reports";
import { AlterDialog, CheckDialog, DeleteDialog, ResetDialog } from "./dialogs";
import { FlowState } from "./FlowState";
import { Positions, StateKeys, Tasks } from "./Inside";
import { type Flow, flowHref, loadFlow } from "./model";
import { Pipeline } from "./Pipeline";
import { hasOutsideSource } from "./Source";
import { isStateful } from "./templates";
import { t } from "./texts";

const DIALOGS = { alter: AlterDialog, check: CheckDialog, reset: ResetDialog, delete: DeleteDialog };

export function Detail({ name, tab = "steps" }: { name: string; tab?: string }) {
  const path = { flow: name };
  const query = useQuery(name, (signal) => loadFlow(name, signal));
  const rate = useRates(query);
  const [dialog, setDialog] = useState<keyof typeof DIALOGS>();
  const flow = query.data;
  const verb = flow?.paused ? "resume" : "pause";
  const toggle = useAction(async () => {
    await post(`/v1/flows/{flow}/${verb}`, { path });
    toast((verb === "pause" ? t.flowPaused : t.flowResumed)(name));
  });
  const update: Permission = ["Update", `Flow:${name}`];
  const actions = flow && (
    <>
      <Freshness query={query} />
      <Button icon={flow.paused ? Play : Pause} needs={update} busy={toggle.busy} onClick={toggle.run}>
        {shared[verb]}
      </Button>
      <Button kind="primary" icon={PencilLine} needs={update} href={flowHref(name, "edit")}>
        {shared.edit}
      </Button>
      <Menu
        items={[
          { label: t.check, icon: PlugZap, onClick: () => setDialog("check") },
          {
            label: shared.duplicate,
            icon: Copy,
            needs: ["Create", "Flow"],
            href: href(["flows", "new"], { from: name }),
          },
          { label: t.reset, icon: RotateCcw, needs: update, onClick: () => setDialog("reset") },
          { label: shared.delete, icon: Trash2, needs: ["Delete", `Flow:${name}`], onClick: () => setDialog("delete") },
        ]}
      />
    </>
  );
  const Open = dialog && DIALOGS[dialog];
  const usesServers = hasOutsideSource(flow?.definition) || Boolean(flow?.status?.exactTargets?.length);
  const description = textOf(flow?.definition.description);
  const note = flow && (
    <>
      {description && <span translate={false}>{description} · </span>}
      {t.revision(flow.revision, format.dateTime(flow.modifiedMs))}
    </>
  );
  return (
    <Page
      title={name}
      parent={{ label: common.pages.flows, href: href(["flows"]) }}
      badges={flow && <FlowState status={flow.status} />}
      note={note}
      actions={actions}
    >
      <ErrorNote error={toggle.error} />
      <Loaded query={query}>
        {(flow) => (
          <>
            <FlowTabs flow={flow} tab={tab} />
            {flow.status?.waiting.slice(0, 5).map((reason) => (
              <Notice key={reason} tone="bad">
                <b>{t.waits}</b> <span translate={false}>{reportText(reason)}</span>
              </Notice>
            ))}
            {flow.status?.alterations && (
              <Notice
                action={
                  <Button needs={update} onClick={() => setDialog("alter")}>
                    {t.reviewStatements}
                  </Button>
                }
              >
                {t.awaitsStatements}
              </Notice>
            )}
            {tab === "dead-letters" ? (
              <Letters consumer={{ kind: "flow", name }} />
            ) : tab === "state" ? (
              <StateKeys flow={name} />
            ) : tab === "tasks" ? (
              <Tasks tasks={flow.status?.tasks ?? []} />
            ) : tab === "definition" ? (
              <Definition list="flows" name={name} value={flow.definition} />
            ) : (
              <>
                <Summary flow={flow} rate={rate} />
                <Pipeline flow={flow} rate={rate} />
                <Positions tasks={flow.status?.tasks ?? []} />
                <History flow={name} />
                <StateCommand verb={verb} text={ferromq(`flow ${verb}`, [name])} />
              </>
            )}
          </>
        )}
      </Loaded>
      {Open && <Open flow={name} usesServers={usesServers} onClose={() => setDialog(undefined)} />}
    </Page>
  );
}

function FlowTabs({ flow: { name, status, definition }, tab }: { flow: Flow; tab: string }) {
  const one = (id: string, label: string) => ({ id, label, href: flowHref(name, id) });
  return (
    <Tabs
      current={tab}
      tabs={[
        one("steps", t.stepsTitle),
        {
          ...one("dead-letters", common.pages["dead-letters"]),
          badge: status?.deadLetters ? format.count(status.deadLetters) : null,
          tone: "bad",
        },
        items(definition.steps).some(isStateful) && one("state", t.keyState),
        { ...one("tasks", t.tasks), badge: status?.tasks?.length || null },
        one("definition", shared.definition),
      ]}
    />
  );
}

function Summary({ flow: { name, status }, rate }: { flow: Flow; rate: ReturnType<typeof useRates<Flow>> }) {
  const recorded = useGet("/v1/history/rates").data?.flows.find((one) => one.flow === name);
  const plot = useTrends({ flow: name }, ["flowRead", "flowWritten", "lag"]);
  const waitMs = (status?.lagSeconds ?? 0) * 1000;
  // The backlog counts only source messages. The steps below also show those that wait inside the flow.
  const waits = waitMs > 0;
  // Some outside sources report a wait without a count.
  const sourceWaits = status?.tasks?.some((task) => task.source && task.lagSeconds >= 1);
  return (
    <>
      <Figures
        figures={[
          {
            label: t.read,
            value: format.rate(rate((flow) => flow.status?.read) ?? recorded?.read),
            note: common.total(format.count(status?.read)),
            plot: plot("flowRead", "p1"),
          },
          {
            label: t.written,
            value: format.rate(rate((flow) => flow.status?.written) ?? recorded?.written),
            note: common.total(format.count(status?.written)),
            plot: plot("flowWritten", "p2"),
          },
          {
            label: t.sourceBacklog,
            value: format.compact(status?.lagMessages),
            note:
              status?.lagMessages || sourceWaits
                ? t.oldestWaits(format.duration(waitMs))
                : waits
                  ? t.waitsInside
                  : status?.lagMessages === 0 && t.keepsUp,
            href: flowHref(name, "tasks"),
            plot: plot("lag", "p4"),
          },
          {
            label: common.pages["dead-letters"],
            value: format.compact(status?.deadLetters === undefined ? 0 : status.deadLetters),
            tone: status?.deadLetters ? "bad" : undefined,
            note: status?.late ? t.lateEvents(format.count(status.late)) : t.notRedriven,
            href: flowHref(name, "dead-letters"),
          },
        ]}
      />
      {status?.exactlyOnce === false && <Notice tone="warn">{t.atLeastOnce}</Notice>}
      {status?.skipped ? <Notice tone="warn">{t.skipped(format.count(status.skipped))}</Notice> : null}
      {status?.compacted ? <Notice tone="warn">{t.compacted(format.count(status.compacted))}</Notice> : null}
    </>
  );
}

function History({ flow }: { flow: string }) {
  const rates = [
    { metric: "flowRead", label: t.read },
    { metric: "flowWritten", label: t.written },
    { metric: "flowDead", label: common.pages["dead-letters"], color: "bad" },
  ] as const;
  return (
    <>
      <div class="row wrap">
        <PeriodPicker />
      </div>
      <div class="halves">
        <HistoryPlot title={t.throughput} note={t.perSecond} select={{ flow }} series={rates} height={180} />
        <HistoryPlot
          title={t.sourceBacklog}
          select={{ flow }}
          series={[{ metric: "lag", label: shared.backlog, color: "p4" }]}
          height={180}
        />
      </div>
    </>
  );
}
