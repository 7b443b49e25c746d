// A complete list: the filter, the table with its states, and the pager.
import { ChevronLeft, ChevronRight, SearchX } from "lucide-preact";
import type { ComponentChildren } from "preact";
import type { ListPage, PagedList } from "../api/list";
import { t } from "../texts";
import { Button } from "./Button";
import { FilterInput } from "./fields";
import * as format from "./format";
import { Card } from "./layout";
import { Empty, Loaded, MissingBrokers } from "./states";
import { Table, type TableProps } from "./Table";

type Props<Row> = Omit<TableProps<Row>, "rows" | "sort" | "onSort"> & {
  list: PagedList<ListPage<Row>>;
  /** The placeholder of the filter. With false, the list has no filter. */
  filter?: string | false;
  /** Controls after the filter. */
  tools?: ComponentChildren;
  /** The `Empty` to show when the unfiltered list has no rows. */
  empty: ComponentChildren;
  /** The sentence for a filter without results. */
  noMatch?: string;
};

export function ListCard<Row>({ list, filter = t.filter, tools, empty, noMatch, ...table }: Props<Row>) {
  const none = () => {
    if (list.previous)
      return <Empty action={<Button onClick={list.previous}>{t.previous}</Button>}>{t.pageEmpty}</Empty>;
    if (!list.q) return empty;
    return (
      <Empty icon={SearchX} action={<Button onClick={() => list.setQ("")}>{t.clearFilter}</Button>}>
        {noMatch ?? t.noMatch(list.q)}
      </Empty>
    );
  };
  return (
    <>
      {(filter || tools) && (
        <div class="row wrap toolbar">
          {filter && <FilterInput label={filter} value={list.q} onChange={list.setQ} />}
          {tools}
        </div>
      )}
      <MissingBrokers missing={list.data?.missing} />
      <Card footer={list.data?.items.length ? <Pager list={list} /> : undefined}>
        <Loaded query={list} rows={8}>
          {({ items }) =>
            items.length ? <Table {...table} rows={items} sort={list.sort} onSort={list.setSort} /> : none()
          }
        </Loaded>
      </Card>
    </>
  );
}

export function Pager({ list }: { list: PagedList<ListPage<unknown>> }) {
  const { items = [], total } = list.data ?? {};
  const { skipped, previous, next } = list;
  const paged = Boolean(previous || next);
  const range = (from: number) =>
    t.range(format.count(from + 1), format.count(from + items.length), format.count(total));
  return (
    <>
      <span class="muted small grow">
        {total != null && (paged && skipped !== undefined ? range(skipped) : t.total(format.count(total)))}
      </span>
      {paged && (
        <>
          <Button compact icon={ChevronLeft} disabled={!previous} onClick={previous}>
            {skipped === undefined ? t.firstPage : t.previous}
          </Button>
          <Button compact disabled={!next} onClick={next}>
            {t.next}
            <ChevronRight class="icon" aria-hidden="true" />
          </Button>
        </>
      )}
    </>
  );
}
