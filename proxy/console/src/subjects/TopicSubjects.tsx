// The subjects that describe one topic or its bus.
import { Braces, Plus } from "lucide-preact";
import { useState } from "preact/hooks";
import { aboutHref } from "../catalog/links";
import { nameOf, onChannel } from "../catalog/model";
import { Button, common, Empty, ferromq, get, ListCard, pageOf, shownName, usePagedList } from "../kit";
import { subjectColumns } from "./columns";
import { VersionDialog } from "./dialogs";
import { type Row, subjectHref, t } from "./model";

/** The API finds subjects only by a part of their names, so this reads all that can belong to the channel. */
async function subjectsOf(channel: string, signal: AbortSignal): Promise<Row[]> {
  const rows: Row[] = [];
  // A dot matches both spellings of a topic in the name of a subject.
  const q = nameOf(channel).replaceAll("%", ".");
  let after: string | undefined;
  do {
    const page = await get("/v1/subjects", { query: { q, limit: 1000, after }, signal });
    rows.push(...page.items);
    after = page.next ?? undefined;
  } while (after);
  return rows;
}

export function TopicSubjects({ topic, channel }: { topic: string; channel: string }) {
  const channels = [...new Set([`topic:${topic}`, channel])];
  const list = usePagedList(["subjects", channels], async (parameters, signal) => {
    const found = (await Promise.all(channels.map((one) => subjectsOf(one, signal)))).flat();
    const own = new Map(found.filter((row) => channels.includes(row.channel ?? "")).map((row) => [row.name, row]));
    return pageOf([...own.values()], parameters, { name: (row) => row.name });
  });
  const [creates, setCreates] = useState(false);
  const name = `${shownName(topic)}-value`;
  const create = (
    <Button icon={Plus} needs={onChannel("Update", `topic:${topic}`)} onClick={() => setCreates(true)}>
      {t.create}
    </Button>
  );
  return (
    <div class="contents roomy">
      <ListCard
        list={list}
        label={common.pages.schemas}
        columns={subjectColumns()}
        tools={create}
        rowKey={(it) => it.name}
        rowHref={(it) => subjectHref(it.name)}
        empty={
          <Empty
            icon={Braces}
            action={<Button href={aboutHref(topic)}>{t.showTypes}</Button>}
            command={ferromq("schema create", [], { topic, f: "schema.avsc" })}
          >
            {t.noneOfTopic}
          </Empty>
        }
      />
      {creates && <VersionDialog name={name} onClose={() => setCreates(false)} />}
    </div>
  );
}
