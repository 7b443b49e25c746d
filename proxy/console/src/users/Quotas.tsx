// The quotas of the cluster, with their use.
import { Gauge } from "lucide-preact";
import { type Answer, common, Empty, format, get, ListCard, Page, usePagedList } from "../kit";
import { t } from "./texts";

type Quota = Answer<"/v1/quotas">["items"][number];
type Counted = keyof Quota["usage"];

const FORMATS: Record<Counted, (value: number) => string> = {
  messages: format.count,
  bytes: format.bytes,
  deliveredMessages: format.count,
  deliveredBytes: format.bytes,
  storage: format.bytes,
  queues: format.count,
};

function describe({ name, names, limits, usage }: Quota, field: Counted): string {
  const limit = limits[field];
  if (limit === undefined || limit === null) return format.UNKNOWN;
  const max = typeof limit === "number" ? FORMATS[field](limit) : limit;
  // Each name that matches such a prefix has its own use.
  const isCounted = !name.endsWith("*") || names.length > 0;
  return isCounted ? `${FORMATS[field](usage[field])} / ${max}` : max;
}

export default function QuotaList() {
  const list = usePagedList("quotas", (query, signal) => get("/v1/quotas", { query, signal }));
  const column = (field: Counted, optional = false) => ({
    title: t.quotaLimits[field],
    number: true,
    optional,
    cell: (quota: Quota) => describe(quota, field),
  });
  return (
    <Page title={common.pages.quotas}>
      <ListCard<Quota>
        list={list}
        label={common.pages.quotas}
        rowKey={({ name }) => name}
        columns={[
          { title: t.name, sort: "name", cell: ({ name }) => <span translate={false}>{name}</span> },
          column("messages"),
          column("bytes", true),
          column("deliveredMessages", true),
          column("deliveredBytes", true),
          column("storage"),
          column("queues", true),
          {
            title: t.quotaLimits.connections,
            number: true,
            optional: true,
            cell: ({ limits }) => limits.connections ?? format.UNKNOWN,
          },
        ]}
        empty={
          <Empty icon={Gauge} command="ferromq cluster quota create Team:ROLE --storage 50GiB">
            {t.noQuotas}
          </Empty>
        }
      />
    </Page>
  );
}
