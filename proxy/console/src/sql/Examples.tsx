// Example queries for a topic of this cluster.
import { useState } from "preact/hooks";
import { useBuses } from "../editor/suggestions";
import { Card, Empty, ferromq, Loaded, Select, session, shownName, useGet } from "../kit";
import { literal, newestQuery } from "./link";
import { fieldsQuery } from "./names";
import { type NamedQuery, type OnOpen, QueryList } from "./QueryList";
import { sourcesOf } from "./syntax";
import { t } from "./texts";

const TOPICS_MAX = 50;

/** The examples use the topic and the bus of the editor's `text`, or else the largest topic and the first bus. */
export function Examples({ text, onOpen }: { text: string; onOpen: OnOpen }) {
  const topics = useGet("/v1/topics", { query: { sort: "-messages", limit: TOPICS_MAX } }, { refreshMs: 0 });
  const [chosen, setChosen] = useState<string>();
  const used = (wanted: string) => sourcesOf(text).find(({ table }) => table === wanted)?.name;
  const largest = topics.data?.items.map(({ name }) => shownName(name)) ?? [];
  const topic = chosen ?? used("topic") ?? largest[0];
  const choice = topic && <NameChoice label={t.exampleTopic} value={topic} names={largest} onChange={setChosen} />;
  return (
    <>
      <Card class="sql-examples" title={t.topicExamples} note={t.runsOnClick} actions={choice}>
        <Loaded query={topics}>
          {() =>
            topic ? (
              <QueryList queries={topicExamples(topic)} onOpen={onOpen} />
            ) : (
              <Empty command={ferromq("pub", ["orders", '{"city": "Oslo", "total": 19.90}'])}>{t.noTopics}</Empty>
            )
          }
        </Loaded>
      </Card>
      {session.value?.features.events && <BusExamples used={used("bus")} onOpen={onOpen} />}
    </>
  );
}

function BusExamples({ used, onOpen }: { used: string | undefined; onOpen: OnOpen }) {
  const buses = useBuses();
  const [chosen, setChosen] = useState<string>();
  const bus = chosen ?? used ?? buses[0];
  if (!bus) return null;
  const choice = <NameChoice label={t.exampleBus} value={bus} names={buses} onChange={setChosen} />;
  return (
    <Card class="sql-examples" title={t.busExamples} actions={choice}>
      <QueryList queries={busExamples(bus)} onOpen={onOpen} />
    </Card>
  );
}

function NameChoice({
  names,
  ...props
}: {
  label: string;
  value: string;
  names: string[];
  onChange: (name: string) => void;
}) {
  return <Select mono {...props} options={[...new Set([...names, props.value])].map((name) => [name, name])} />;
}

const LAST_DAY = "WHERE stored_ms > ago('24h')";

function topicExamples(name: string): NamedQuery[] {
  const from = `FROM topic(${literal(name)})`;
  return [
    { name: t.examples.newest, sql: newestQuery("topic", name) },
    {
      name: t.examples.tags,
      sql: `SELECT tag, count(*) AS messages\n${from}\n${LAST_DAY}\nGROUP BY tag ORDER BY messages DESC`,
      view: "bars",
    },
    {
      name: t.examples.minutes,
      sql: `SELECT iso(bucket(stored_ms, '1m')) AS minute, count(*) AS messages\n${from}\nWHERE stored_ms > ago('1h')\nGROUP BY minute ORDER BY minute`,
      view: "line",
    },
    {
      name: t.examples.keys,
      sql: `SELECT key, count(*) AS messages\n${from}\n${LAST_DAY} AND key IS NOT NULL\nGROUP BY key HAVING messages > 1 ORDER BY messages DESC LIMIT 100`,
    },
    { name: t.examples.fields, sql: fieldsQuery({ table: "topic", name }, "body") },
  ];
}

function busExamples(name: string): NamedQuery[] {
  const bus = literal(name);
  return [
    {
      name: t.examples.types,
      sql: `SELECT type, source, count(*) AS events\nFROM bus(${bus})\n${LAST_DAY}\nGROUP BY type, source ORDER BY events DESC`,
      view: "bars",
    },
    {
      name: t.examples.failures,
      sql: `SELECT rule, target, status, count(*) AS attempts\nFROM deliveries(${bus})\n${LAST_DAY} AND outcome IN ('failed', 'dead')\nGROUP BY rule, target, status ORDER BY attempts DESC`,
    },
  ];
}
