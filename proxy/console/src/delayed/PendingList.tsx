// The filters and the table that delayed messages and open transactions share.

import { SearchX } from "lucide-preact";
import type { ComponentChildren } from "preact";
import {
  Button,
  Card,
  type Column,
  common,
  Empty,
  FilterInput,
  format,
  href,
  hrefWith,
  type ListPage,
  Loaded,
  MissingBrokers,
  type PagedList,
  Pager,
  param,
  Split,
  setParams,
  shownName,
  Table,
  TextInput,
  useGet,
} from "../kit";
import { t } from "./texts";

type Pending = { topic: string; id: string; keys: string[]; tag?: string | null; kafkaState?: string | null };

interface Props<Row> {
  label: string;
  list: PagedList<ListPage<Row>>;
  rowKey: (row: Row) => string;
  /** The first column, and the columns after those of the message. */
  columns: [Column<Row>, ...Column<Row>[]];
  /** All rows are Kafka transactions, which have groups and a transactional id instead of a message. */
  isOfKafka?: boolean;
  filter: string;
  tools?: ComponentChildren;
  empty: ComponentChildren;
  panel: (row: Row, onClose: () => void) => ComponentChildren;
}

export function PendingList<Row extends Pending>({ list, rowKey, columns: [first, ...last], ...props }: Props<Row>) {
  const topic = param("topic");
  const topics = useGet("/v1/topics", { query: { q: topic, limit: 30 } }, { refreshMs: 0, keep: true, delayMs: 100 })
    .data?.items;
  const open = list.data?.items.find((row) => rowKey(row) === param("open"));
  const columns: (Column<Row> | false)[] = [
    first,
    {
      title: t.topic,
      cell: (row) => (
        <a href={href(["topics", row.topic])} translate={false}>
          {shownName(row.topic)}
        </a>
      ),
    },
    {
      title: props.isOfKafka ? t.groups : t.key,
      class: "mono",
      optional: true,
      cell: (row) => row.keys.map((key) => (row.kafkaState ? shownName(key) : key)).join(" ") || format.UNKNOWN,
    },
    !open &&
      !props.isOfKafka && { title: t.tag, class: "mono", optional: true, cell: (row) => row.tag ?? format.UNKNOWN },
    {
      title: props.isOfKafka ? t.transactionalId : t.id,
      class: "mono muted fill",
      optional: true,
      cell: (row) => row.id,
    },
    ...last.filter((column) => !open || !column.optional),
  ];
  const clear = (
    <Button onClick={() => setParams({ q: null, topic: null, due: null, after: null })}>{common.clearFilter}</Button>
  );
  const isFiltered = Boolean(list.q || topic || param("due"));
  const none = list.next ? (
    <Empty action={<Button onClick={list.next}>{t.searchFurther}</Button>}>{t.noneYet}</Empty>
  ) : isFiltered ? (
    <Empty icon={SearchX} action={clear}>
      {t.noMatch}
    </Empty>
  ) : list.previous ? (
    <Empty>{common.pageEmpty}</Empty>
  ) : (
    props.empty
  );
  return (
    <>
      <div class="row wrap toolbar">
        <FilterInput label={props.filter} value={list.q} onChange={list.setQ} />
        <TextInput
          label={t.topic}
          placeholder={t.allTopics}
          suggestions={topics?.map(({ name }) => shownName(name)) ?? []}
          value={topic}
          onChange={(topic) => setParams({ topic, after: null })}
        />
        {props.tools}
      </div>
      <MissingBrokers missing={list.data?.missing} />
      <Split panel={open && props.panel(open, () => setParams({ open: null }))}>
        <Card class="roomy" footer={(list.data?.items.length || list.previous) && <Pager list={list} />}>
          <Loaded query={list} rows={8}>
            {({ items }) =>
              items.length ? (
                <Table
                  label={props.label}
                  columns={columns}
                  rows={items}
                  rowKey={rowKey}
                  rowHref={(row) => hrefWith({ open: rowKey(row) })}
                  current={param("open")}
                />
              ) : (
                none
              )
            }
          </Loaded>
        </Card>
      </Split>
    </>
  );
}
