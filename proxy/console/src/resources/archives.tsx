// Archives, which keep the events of a bus.

import { Archive } from "lucide-preact";
import { applyCommand, exactAt } from "../editor/exact";
import { Filter, filterSummary } from "../editor/Filter";
import { Text } from "../editor/inputs";
import { textOf } from "../editor/json";
import { number } from "../editor/notations";
import { t as shared } from "../editor/texts";
import { Button, ErrorNote, ferromq, format, href, useGet } from "../kit";
import { t } from "../rules/texts";
import { translated } from "../texts/reports";
import { created, data, link, onBus } from "./buses";
import { resourceHref } from "./links";
import { BusChoice, type Item, type Resource, routeOf } from "./Resources";

const retention = ({ retentionDays }: Item) =>
  Number(retentionDays) ? t.days(Number(retentionDays)) : t.retentionOfBus;

export const archives: Resource = {
  list: "archives",
  icon: Archive,
  columns: () => [
    { title: t.bus, class: "mono muted", cell: (archive) => data(archive.bus) },
    { title: t.retention, cell: retention },
    { title: shared.description, class: "muted fill", cell: (archive) => data(archive.description) },
  ],
  facts: (archive) => [
    [t.bus, link(resourceHref("buses", { name: textOf(archive.bus) }), textOf(archive.bus))],
    [t.filter, <code key="">{filterSummary(archive) || t.allEvents}</code>],
    [t.retention, retention(archive)],
    [t.archivedEvents, <Size key={archive.name} name={archive.name} />],
    [shared.description, data(archive.description)],
    created(archive),
  ],
  initial: () => ({ bus: "default", retentionDays: 3 }),
  Form: ({ isSaved }) => (
    <>
      {!isSaved && <BusChoice />}
      <Text name="retentionDays" label={t.retentionDays} hint={t.retentionHint} notation={number} />
      <Filter hint={isSaved ? undefined : t.archiveFilterHint} />
      <Text name="description" label={shared.description} prose />
    </>
  ),
  needs: (action, archive) => onBus(action === "Delete" ? "Delete" : "Update", archive),
  saveCommand: (archive) => applyCommand("archives", archive),
  deleteCommand: (archive) => ferromq("event archive delete", [archive.name]),
  example: "ferromq event archive create audit --days 3",
  loss: async (method, archive, signal) => {
    const { route, path } = routeOf(archives, archive);
    const options = { path, query: { dryRun: true }, json: method === "PUT" ? archive : undefined, signal };
    const [loss] = (await exactAt<{ losses?: string[] }>(method, route, options)).losses ?? [];
    const [, bound, count] = loss?.match(/^(up to )?(\d+)/) ?? [];
    const text = format.count(Number(count));
    return loss ? t.dropsEvents(bound ? t.atMost(text) : text) : t.dropsNoEvents;
  },
  Actions: ({ item: { name, bus } }) => (
    <>
      <Button compact href={href(["archives", name])}>
        {t.browse}
      </Button>
      <Button compact href={resourceHref("replays", { create: true, bus: textOf(bus), archive: name })}>
        {t.replayArchive}
      </Button>
    </>
  ),
};

function Size({ name }: { name: string }) {
  const { data: status, error } = useGet("/v1/archives/{archive}/status", { path: { archive: name } });
  if (!status) return error ? <ErrorNote error={error} /> : data(undefined);
  const size = `${format.count(status.events)} (${format.bytes(status.bytes)})`;
  const notes = [
    status.waiting > 0 && t.notExamined(format.count(status.waiting)),
    status.missed > 0 && t.missedEvents(format.count(status.missed)),
    ...status.warnings.map((warning) => translated(warning)),
  ];
  return (
    <div>
      {status.isExact ? size : t.atMost(size)}
      {notes.filter(Boolean).map((note, at) => (
        <p key={at} class="muted small">
          {note}
        </p>
      ))}
    </div>
  );
}
