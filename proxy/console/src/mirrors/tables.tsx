// The lists of a mirror's topics, queues, groups and problems. They show one page of what the status contains.

import { CircleCheck, Layers, Users, X } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { t as shared } from "../editor/texts";
import { LocalList } from "../groups/LocalList";
import { Badge, Button, type Column, Empty, format, Status, shownName, Time, useParam } from "../kit";
import {
  canSkip,
  type Group,
  hasEnded,
  localHref,
  type Mirror,
  mirrorHref,
  onMirror,
  type Problem,
  type Queue,
  reportOf,
  type Topic,
  usersFirst,
} from "./model";
import { lagTime, Name, namesText, Sentence } from "./parts";
import { t } from "./texts";

type Props = { mirror: Mirror };
type Skip = { onSkip: (topic: string) => void };
type Progress = Pick<Topic, "lagMessages" | "lagSeconds" | "copiedMessages" | "skippedMessages">;

const PROGRESS_KEYS = {
  lag: (row: Progress) => row.lagMessages,
  wait: (row: Progress) => row.lagSeconds,
  copied: (row: Progress) => row.copiedMessages,
  skipped: (row: Progress) => row.skippedMessages,
};

const progressColumns = (mirror: Mirror): (Column<Progress> | false)[] => [
  { title: t.copied, sort: "copied", number: true, optional: true, cell: (row) => format.count(row.copiedMessages) },
  Boolean(mirror.status?.skippedMessages) && {
    title: t.skipped,
    sort: "skipped",
    number: true,
    optional: true,
    cell: (row) => format.count(row.skippedMessages),
  },
  {
    title: hasEnded(mirror) ? t.uncopied : t.lag,
    sort: "lag",
    number: true,
    cell: (row) => format.count(row.lagMessages),
  },
  !hasEnded(mirror) && { title: t.wait, sort: "wait", number: true, cell: (row) => lagTime(row.lagSeconds) },
];

export const topicColumns = (mirror: Mirror): (Column<Topic> | false)[] => [
  {
    title: t.topic,
    sort: "name",
    class: "fill",
    cell: ({ topic, isStopped }) => (
      <>
        <Name>{shownName(topic)}</Name> {isStopped && <Badge tone="bad">{t.states.stopped}</Badge>}
      </>
    ),
  },
  { title: t.queues, sort: "queues", number: true, optional: true, cell: ({ queues }) => format.count(queues.length) },
  ...progressColumns(mirror),
];

export function Topics({ mirror }: Props) {
  return (
    <div class="contents roomy">
      <LocalList
        label={t.topics}
        columns={topicColumns(mirror)}
        rows={usersFirst(mirror.status?.topics)}
        rowKey={({ topic }) => topic}
        rowHref={({ topic }) => mirrorHref(mirror.name, "queues", { topic })}
        sort="-lag"
        keys={{ ...PROGRESS_KEYS, name: ({ topic }) => topic, queues: ({ queues }) => queues.length }}
        empty={<Empty icon={Layers}>{t.noTopics}</Empty>}
      />
    </div>
  );
}

export function Queues({ mirror }: Props) {
  const [topic, setTopic] = useParam("topic");
  const topics = (mirror.status?.topics ?? []).filter((one) => !topic || one.topic === topic);
  const local = topic && localHref(mirror, "topics", topic);
  return (
    <>
      {topic && (
        <div class="row wrap">
          <h2 class="clip">{t.queuesOf(shownName(topic))}</h2>
          <Button compact icon={X} onClick={() => setTopic(null)}>
            {t.allTopics}
          </Button>
          {local && (
            <a class="link end" href={local}>
              {t.openTopic}
            </a>
          )}
        </div>
      )}
      <QueueList
        mirror={mirror}
        queues={topics.flatMap(({ queues }) => queues)}
        empty={<Empty icon={Layers}>{topic ? t.noSuchTopic(topic) : t.noTopics}</Empty>}
      />
    </>
  );
}

export function QueueList({ mirror, queues, empty }: Props & { queues: Queue[]; empty: ComponentChildren }) {
  const keyOf = ({ topic, broker, queueId }: Queue) => `${topic} ${broker}/${queueId}`;
  const columns: (Column<Queue> | false)[] = [
    { title: t.topic, sort: "name", cell: ({ topic }) => <Name>{shownName(topic)}</Name> },
    { title: t.sourceQueue, class: "mono", cell: ({ broker, queueId }) => `${broker}/${queueId}` },
    {
      title: t.targetQueue,
      class: "mono muted",
      optional: true,
      cell: ({ targetBroker, targetQueueId }) => `${targetBroker}/${targetQueueId}`,
    },
    { title: t.position, number: true, optional: true, cell: ({ position }) => format.count(position) },
    { title: t.sourceEnd, number: true, optional: true, cell: ({ sourceEnd }) => format.count(sourceEnd) },
    (hasEnded(mirror) || !mirror.status?.isLagCurrent) && {
      title: t.knownAt(format.zone()),
      optional: true,
      cell: ({ sourceEndMs }) => <Time ms={sourceEndMs} />,
    },
    ...progressColumns(mirror),
  ];
  return (
    <LocalList
      label={t.queues}
      columns={columns}
      rows={usersFirst(queues)}
      rowKey={keyOf}
      sort="-lag"
      keys={{ ...PROGRESS_KEYS, name: keyOf }}
      empty={empty}
    />
  );
}

/** The states of a group in the order of their urgency. */
const GROUP_TONES = {
  failed: "bad",
  ahead: "warn",
  behind: "warn",
  activeAtTarget: undefined,
  synchronized: "good",
} as const;

export function Groups({ mirror }: Props) {
  const columns: Column<Group>[] = [
    { title: t.group, sort: "name", cell: ({ group }) => <Name>{shownName(group)}</Name> },
    {
      title: shared.state,
      sort: "state",
      cell: ({ state }) => <Status tone={GROUP_TONES[state]}>{t.groupStates[state]}</Status>,
    },
    { title: t.topics, optional: true, class: "mono muted", cell: ({ topics }) => namesText(topics) },
    {
      title: t.explanation,
      optional: true,
      class: "fill lines muted",
      cell: ({ state, note }) => (note ? <Sentence text={note} /> : t.groupNotes[state]),
    },
    { title: t.offsetsMoved, sort: "moved", optional: true, cell: (group) => <Time relative ms={group.updatedMs} /> },
  ];
  const listed = mirror.status?.groups ?? [];
  return (
    <div class="contents roomy">
      <LocalList
        label={t.groups}
        columns={columns}
        rows={listed.length > 0 ? listed : (reportOf(mirror)?.groups ?? [])}
        rowKey={({ group }) => group}
        rowHref={({ group }) => localHref(mirror, "groups", group)}
        sort="state"
        keys={{
          name: ({ group }) => group,
          state: ({ state }) => Object.keys(GROUP_TONES).indexOf(state),
          moved: ({ updatedMs }) => updatedMs,
        }}
        empty={<Empty icon={Users}>{t.noGroups}</Empty>}
      />
    </div>
  );
}

export function Problems({ mirror, onSkip }: Props & Skip) {
  const keyOf = ({ topic, kind, message }: Problem) => `${topic ?? ""} ${kind} ${message}`;
  const columns: Column<Problem>[] = [
    {
      title: shared.type,
      sort: "kind",
      cell: ({ kind }) => <Badge tone={kind === "warning" ? "warn" : "bad"}>{t.problemKinds[kind]}</Badge>,
    },
    {
      title: t.topic,
      sort: "name",
      optional: true,
      cell: ({ topic }) => <Name>{shownName(topic ?? format.UNKNOWN)}</Name>,
    },
    { title: shared.description, class: "fill lines", cell: ({ message }) => <Sentence text={message} /> },
    { title: t.since, sort: "since", optional: true, cell: ({ sinceMs }) => <Time relative ms={sinceMs || null} /> },
    { title: "", cell: (problem) => <SkipButton mirror={mirror} problem={problem} onSkip={onSkip} /> },
  ];
  return (
    <LocalList
      label={t.problems}
      columns={columns}
      rows={[...new Map(mirror.status?.problems.map((problem) => [keyOf(problem), problem])).values()]}
      rowKey={keyOf}
      sort="kind"
      keys={{
        kind: ({ kind }) => Object.keys(t.problemKinds).indexOf(kind),
        name: ({ topic }) => topic,
        since: ({ sinceMs }) => sinceMs,
      }}
      empty={<Empty icon={CircleCheck}>{t.noProblems}</Empty>}
    />
  );
}

export function SkipButton({ mirror, problem, onSkip }: Props & Skip & { problem: Problem }) {
  const { kind, topic } = problem;
  if (!canSkip(problem) || !topic || hasEnded(mirror)) return null;
  return (
    <Button compact needs={onMirror("Update", mirror.name)} onClick={() => onSkip(topic)}>
      {kind === "gap" ? t.skipGap : t.skipMessage}
    </Button>
  );
}
