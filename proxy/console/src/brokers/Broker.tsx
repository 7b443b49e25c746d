// One broker group: its replicas, traffic, tiered storage and settings.

import { Crown, Pause, Play } from "lucide-preact";
import { useState } from "preact/hooks";
import {
  Badge,
  Button,
  Card,
  common,
  Facts,
  Figures,
  format,
  HistoryPlot,
  href,
  Loaded,
  Notice,
  Page,
  PeriodPicker,
  Status,
  Table,
  useGet,
} from "../kit";
import { reportText } from "../texts/reports";
import { DrainDialog, ElectDialog, UPDATE } from "./dialogs";
import { Disk, type Group, GroupState, masterOf, type Replica } from "./parts";
import { Settings } from "./Settings";
import { t } from "./texts";

export function BrokerPage({ name }: { name: string }) {
  const query = useGet("/v1/brokers/{broker}", { path: { broker: name } });
  const [dialog, setDialog] = useState<"drain" | "resume" | "elect" | undefined>(undefined);
  const group = query.data;
  const close = () => setDialog(undefined);
  // Only a broker's settings say whether a controller manages its group.
  const isKnown = group?.epoch != null || group?.replicas.some((one) => !one.error);
  const unelectable =
    isKnown && group?.epoch == null ? t.noController : !group?.replicas.some((one) => one.electable) && t.noCandidate;
  const actions = group && (
    <>
      <PeriodPicker />
      <Button icon={Crown} needs={UPDATE} disabled={unelectable} onClick={() => setDialog("elect")}>
        {t.elect}
      </Button>
      <Button
        icon={group.drained ? Play : Pause}
        needs={UPDATE}
        onClick={() => setDialog(group.drained ? "resume" : "drain")}
      >
        {group.drained ? t.resume : t.drain}
      </Button>
    </>
  );
  return (
    <Page
      title={name}
      parent={{ label: common.pages.brokers, href: href(["brokers"]) }}
      badges={group && group.state !== "ok" && <GroupState group={group} />}
      note={group && (isKnown ? t.summary(group.cluster, group.epoch) : t.ofCluster(group.cluster))}
      actions={actions}
    >
      <Loaded query={query} rows={10}>
        {(group) => <Details group={group} />}
      </Loaded>
      {group && dialog === "elect" && <ElectDialog group={group} onClose={close} />}
      {group && (dialog === "drain" || dialog === "resume") && (
        <DrainDialog name={name} drain={dialog === "drain"} onClose={close} />
      )}
    </Page>
  );
}

function Details({ group }: { group: Group }) {
  const master = masterOf(group);
  const oldest = master?.oldestMessageMs;
  const select = { broker: group.name };
  const series = [
    { metric: "messagesIn", label: t.in },
    { metric: "messagesOut", label: t.out },
  ] as const;
  // The tiles count the same messages as the plot. Without a history, only the broker's own rates are known.
  const history = useGet("/v1/history", { query: { ...select, period: "5m", metrics: "messagesIn,messagesOut" } }).data;
  const rate = (metric: "messagesIn" | "messagesOut", own: number | null | undefined) => {
    const values = history?.series.find((it) => it.metric === metric)?.values;
    const sampled = values?.slice(-2).findLast((it) => it != null);
    return { value: format.rate(sampled ?? own), note: sampled == null ? t.withSystem : t.lastSample };
  };
  return (
    <>
      {group.drained && <Notice tone="warn">{t.drainedText}</Notice>}
      {group.replicas.map(({ address, error, problem, tiering, refusing }) => {
        const fault = error ?? problem ?? tiering?.problem;
        return (
          fault && (
            <Notice key={address} tone={error || refusing ? "bad" : "warn"}>
              {!fault.includes(address) && <b>{address}</b>} <span translate={false}>{reportText(fault)}</span>
            </Notice>
          )
        );
      })}
      <Figures
        figures={[
          { label: t.messagesIn, ...rate("messagesIn", master?.inPerSecond) },
          { label: t.messagesOut, ...rate("messagesOut", master?.outPerSecond) },
          {
            label: t.stored,
            value: format.bytes(master?.logBytes),
            note: oldest ? t.since(format.dateTime(oldest)) : undefined,
          },
          {
            label: t.disk,
            value: format.percent(master?.diskUsed),
            note: master?.diskFreeBytes != null && t.free(format.bytes(master.diskFreeBytes)),
          },
        ]}
      />
      <Replicas replicas={group.replicas} />
      <div class="halves">
        <HistoryPlot title={t.throughput} note={t.perSecond} select={select} series={series} height={160} />
        <HistoryPlot
          title={t.disk}
          note={t.diskNote}
          select={select}
          series={[{ metric: "diskPercent", label: t.disk, color: "p3" }]}
          height={160}
        />
      </div>
      {master?.tiering && <Tiering tiering={master.tiering} />}
      <Settings name={group.name} differences={group.differences.length} />
    </>
  );
}

function Replicas({ replicas }: { replicas: Replica[] }) {
  return (
    <Card title={t.replicas}>
      <Table<Replica>
        label={t.replicas}
        rows={replicas}
        rowKey={(replica) => replica.address}
        columns={[
          { title: t.address, class: "mono", cell: (replica) => replica.address },
          { title: t.role, cell: (replica) => (replica.master ? t.master : <span class="muted">{t.slave}</span>) },
          { title: t.state, cell: (replica) => <ReplicaState replica={replica} /> },
          {
            title: t.behind,
            number: true,
            cell: (replica) => format.bytes(replica.master ? null : replica.behindBytes),
          },
          { title: t.stored, number: true, optional: true, cell: (replica) => format.bytes(replica.logBytes) },
          { title: t.disk, optional: true, cell: (replica) => <Disk share={replica.diskUsed} /> },
          {
            title: t.protocolVersion,
            class: "muted",
            optional: true,
            cell: (replica) => replica.version?.replace(/^V(?=\d)/, "").replaceAll("_", ".") ?? format.UNKNOWN,
          },
          { title: t.started, class: "muted", optional: true, cell: (replica) => format.relative(replica.startedMs) },
        ]}
      />
    </Card>
  );
}

function ReplicaState({ replica: { error, master, inSync, refusing, waiting } }: { replica: Replica }) {
  if (waiting) return <Badge tone="warn">{t.waitsForMaster}</Badge>;
  if (refusing) return <Badge tone="bad">{t.refusing}</Badge>;
  if (error) return <Badge tone="bad">{t.unreachable}</Badge>;
  if (inSync === false) return <Badge tone="warn">{t.outOfSync}</Badge>;
  return <Status tone="good">{inSync && !master ? t.inSync : t.running}</Status>;
}

function Tiering({ tiering }: { tiering: NonNullable<Replica["tiering"]> }) {
  return (
    <Card title={t.tiering} padded>
      <Facts
        facts={[
          [t.location, <code key="location">{tiering.location}</code>],
          [t.uploaded, t.objects(format.bytes(tiering.bytes), format.count(tiering.objects))],
          [t.waiting, t.files(format.bytes(tiering.waitingBytes), format.count(tiering.waitingFiles))],
        ]}
      />
    </Card>
  );
}
