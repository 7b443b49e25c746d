// The rows of the message browser, with fields of the bodies as columns.
import { useMemo } from "preact/hooks";
import { visible } from "../body/BodyViewer";
import { unquote } from "../body/json";
import { Badge, type Column, format, hrefWith, language, route, Table, Time } from "../kit";
import { bodyLine, type Message } from "./message";
import { keyText } from "./record";
import { t } from "./texts";

export function MessageTable(props: { rows: Message[]; fields: string[]; current: string | undefined; wide: boolean }) {
  const { rows, fields, current, wide } = props;
  // A tail renders the browser four times a second, also when no row has changed.
  return useMemo(() => {
    const hasPartitions = rows.length > 0 && rows.every((row) => row.record?.partition != null);
    const columns: (Column<Message> | false)[] = [
      { title: t.storedIn(format.zone()), cell: (it) => <Time ms={it.storedMs} millis /> },
      rows.some((it) => it.tag) && {
        title: t.tag,
        class: "short",
        optional: true,
        cell: (it) =>
          it.tag && (
            <Badge>
              <span translate={false}>{visible(it.tag)}</span>
            </Badge>
          ),
      },
      rows.some((it) => it.keys.length > 0) && {
        title: t.key,
        class: "mono short",
        cell: (it) => visible(keyText(it)),
      },
      ...fields.map((path) => fieldColumn(path, rows)),
      {
        title: t.body,
        class: fields.length > 0 ? "mono muted fill" : "mono fill",
        cell: (it) => (
          <>
            {it.decoded?.error && <Badge tone="warn">{t.damagedBadge}</Badge>} {visible(bodyLine(it))}
          </>
        ),
      },
      wide && { title: t.size, number: true, optional: true, class: "muted", cell: (it) => format.bytes(it.size) },
      wide && {
        title: hasPartitions ? t.partition : t.queueTitle,
        number: true,
        optional: true,
        class: "muted",
        cell: (row) => (hasPartitions ? row.record?.partition : row.queue),
      },
      wide && { title: t.offset, number: true, optional: true, class: "muted", cell: (it) => format.count(it.offset) },
    ];
    return (
      <Table
        live
        label={t.messages}
        columns={columns}
        rows={rows}
        rowKey={(it) => it.position}
        rowHref={(it) => hrefWith({ message: it.position })}
        current={current}
      />
    );
  }, [rows, fields.join(), current, wide, language.value, route.value]);
}

function fieldColumn(path: string, rows: Message[]): Column<Message> {
  const values = rows.flatMap((it) => it.fields?.[path] ?? []);
  const number = values.length > 0 && values.every((value) => /^[-\d]/.test(value));
  return {
    title: path,
    number,
    class: number ? "mono" : "short",
    cell: ({ fields }) => {
      const value = fields?.[path];
      return value === undefined ? (
        <span class="muted">{format.UNKNOWN}</span>
      ) : (
        <span translate={false}>{visible(unquote(value))}</span>
      );
    },
  };
}
