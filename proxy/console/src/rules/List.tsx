// The list of the rules of all buses.

import { Plus, Split } from "lucide-preact";
import { exact, exactAt } from "../editor/exact";
import { items } from "../editor/json";
import { VISIBLE } from "../editor/suggestions";
import { targetAddress } from "../editor/Target";
import { t as shared } from "../editor/texts";
import {
  ApiError,
  Badge,
  Button,
  type Column,
  common,
  Empty,
  format,
  get,
  href,
  ListCard,
  type Schema,
  Select,
  Status,
  useGet,
  usePagedList,
  useParam,
} from "../kit";
import { type Rule, type RuleName, ruleHref, trigger } from "./model";
import { t } from "./texts";

type Rates = Schema<"HistoryRates">;
type Row = Rule & Pick<Schema<"RuleRow">, "backlog" | "counters">;

/** Collects a list, such as `rules`, from one bus or from all buses that the user may read. */
export async function ofBuses<Item>(list: string, bus: string, signal: AbortSignal): Promise<Item[]> {
  const buses = bus ? [bus] : (await get("/v1/buses", { ...VISIBLE, signal })).buses.map(({ name }) => name);
  const load = (name: string) =>
    exactAt<Record<string, Item[]>>("GET", `/v1/buses/{bus}/${list}`, { path: { bus: name }, signal }).then(
      (answer) => answer[list] ?? [],
      (error) => (!bus && error instanceof ApiError && error.status === 403 ? [] : Promise.reject(error)),
    );
  return (await Promise.all(buses.map(load))).flat();
}

/** The current rates of all targets. They are unknown, not 0, if the brokers record no history. */
export function useTargetRates(): Rates | undefined {
  const rates = useGet("/v1/history/rates").data;
  const query = { period: "15m", metrics: "eventsDelivered" };
  const history = useGet("/v1/history", rates?.targets.length === 0 ? { query } : null, { refreshMs: 0 }).data;
  return rates?.targets.length || history?.notRecording.length === 0 ? rates : undefined;
}

/** The current rate of a rule or of one of its targets, in all proxies together. */
export function rateOf(
  rates: Rates | undefined,
  rule: RuleName,
  kind: "delivered" | "failed" | "dead",
  target?: string,
) {
  const own = rates?.targets.filter(
    (one) => one.bus === rule.bus && one.rule === rule.name && (!target || one.target === target),
  );
  return own?.reduce((sum, one) => sum + one[kind], 0);
}

export function RuleState({ rule, isFailing }: { rule: Rule; isFailing?: boolean }) {
  if (rule.state !== "enabled")
    return <Badge tone={rule.state === "paused" ? "warn" : undefined}>{t.states[rule.state]}</Badge>;
  return isFailing ? <Badge tone="bad">{t.failing}</Badge> : <Status tone="good">{t.states.enabled}</Status>;
}

export function NewRule({ primary, bus }: { primary?: boolean; bus?: string }) {
  return (
    <Button
      kind={primary ? "primary" : undefined}
      icon={Plus}
      href={href(["rules", "new"], { bus })}
      needs={["Create", "Rule"]}
    >
      {t.newRule}
    </Button>
  );
}

export function BusFilter({ bus, onChange }: { bus: string; onChange: (bus: string) => void }) {
  const names = useGet("/v1/buses", VISIBLE, { refreshMs: 30_000 }).data?.buses.map(({ name }) => name) ?? [];
  const options = [...new Set([...names, bus])].filter(Boolean).map((name) => [name, name] as const);
  return names.length > 1 || bus ? (
    <Select label={t.bus} value={bus} options={[["", t.allBuses], ...options]} onChange={onChange} />
  ) : null;
}

export function List() {
  const [bus, setBus] = useParam("bus");
  const list = usePagedList(["rules", bus], async (parameters, signal) => {
    const page = await exact("GET", "/v1/rules", { query: { ...parameters, bus }, signal });
    return { ...page, items: page.items as Row[] };
  });
  const rates = useTargetRates();
  const sources = useGet("/v1/dead-letters", { query: { kind: "rule", limit: 1000 } }, { refreshMs: 15_000 }).data
    ?.items;
  const dead = (rule: Rule) => {
    const count = sources
      ?.filter((one) => one.bus === rule.bus && one.name === rule.name)
      .reduce((sum, one) => sum + one.count, 0);
    return count ? <Badge tone="bad">{format.count(count)}</Badge> : format.count(count);
  };
  const isFailing = (rule: Row) =>
    Boolean(rateOf(rates, rule, "failed")) || rule.counters.some((target) => !target.reachable);
  const columns: Column<Row>[] = [
    { title: t.rule, sort: "name", cell: (rule) => <span translate={false}>{rule.name}</span> },
    {
      title: t.bus,
      optional: true,
      class: "muted",
      cell: (rule) => <span translate={false}>{rule.bus}</span>,
    },
    {
      title: shared.state,
      cell: (rule) => <RuleState rule={rule} isFailing={isFailing(rule)} />,
    },
    { title: t.selects, optional: true, class: "mono muted fill", cell: trigger },
    {
      title: shared.targets,
      optional: true,
      class: "mono",
      cell: (rule) => items(rule.targets).map(targetAddress).join(", ") || format.UNKNOWN,
    },
    { title: t.delivered, number: true, cell: (rule) => format.rate(rateOf(rates, rule, "delivered")) },
    { title: t.failed, number: true, optional: true, cell: (rule) => format.rate(rateOf(rates, rule, "failed")) },
    { title: t.unread, number: true, optional: true, cell: (rule) => format.count(rule.backlog) },
    { title: common.pages["dead-letters"], number: true, cell: dead },
  ];
  return (
    <ListCard
      list={list}
      label={common.pages.rules}
      columns={columns}
      rowKey={(rule) => `${rule.bus}/${rule.name}`}
      rowHref={(rule) => ruleHref(rule)}
      tools={<BusFilter bus={bus} onChange={setBus} />}
      empty={
        <Empty icon={Split} action={<NewRule bus={bus} />} command="ferromq rule create audit --to-topic audit">
          {t.noRules}
        </Empty>
      }
    />
  );
}
