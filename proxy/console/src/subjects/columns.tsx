// The columns of a list of subjects.
import { Name } from "../catalog/parts";
import { Badge, type Column, format } from "../kit";
import { FORMATS, type Row, t } from "./model";

export const subjectColumns = (): Column<Row>[] => [
  { title: t.subject, class: "fill", cell: (it) => <Name>{it.name}</Name> },
  {
    title: t.format,
    cell: (it) =>
      it.format ? <Name>{FORMATS[it.format]}</Name> : <Badge>{it.deletedVersions ? t.deleted : t.onlySettings}</Badge>,
  },
  { title: t.version, number: true, cell: (it) => it.version ?? format.UNKNOWN },
  { title: t.id, number: true, optional: true, class: "mono", cell: (it) => it.id ?? format.UNKNOWN },
  { title: t.compatibility, optional: true, class: "mono", cell: (it) => it.compatibility },
  { title: t.enforcement, optional: true, cell: (it) => t.enforce[it.enforce] },
];
