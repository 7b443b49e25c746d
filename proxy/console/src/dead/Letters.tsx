// The dead letters of one group, rule or flow, with their details and the actions on them.

import { Download, Inbox, RotateCw, SearchX, Trash2 } from "lucide-preact";
import { useEffect, useState } from "preact/hooks";
import { BodyViewer, visible } from "../body/BodyViewer";
import {
  Button,
  Card,
  type Column,
  common,
  Empty,
  Facts,
  format,
  href,
  hrefWith,
  Loaded,
  MissingBrokers,
  Notice,
  Pager,
  Panel,
  type Permission,
  param,
  type Schema,
  Split,
  setParams,
  shownName,
  Table,
  Time,
  usePagedList,
} from "../kit";
import { MessagePanel } from "../messages/MessagePanel";
import { bodyBytes, bodyLine } from "../messages/message";
import { keyText } from "../messages/record";
import { translated } from "../texts/reports";
import { ChangeDialog } from "./ChangeDialog";
import { type Consumer, consumerHref, hasOwnName, listCommand, loadLetters, paramsOf } from "./consumer";
import { ExportDialog } from "./ExportDialog";
import { Filters } from "./Filters";
import { isAll, NO_FILTER, readFilter, type Selection, selectionOf, setFilter } from "./selection";
import { t } from "./texts";
import "./dead.css";

type Letter = Schema<"DeadLetterItem">;

/** A filter reads all dead letters of its period, so its result is refreshed less often. */
const FILTERED_REFRESH_MS = 60_000;

/** With `named`, the heading names the consumer and links to it. */
export function Letters({ consumer, named }: { consumer: Consumer; named?: boolean }) {
  const filter = readFilter();
  const list = usePagedList(
    [consumer, filter],
    ({ after, limit }, signal) => loadLetters(consumer, selectionOf(filter), { after, limit }, signal),
    { refreshMs: filter.topic || filter.q ? FILTERED_REFRESH_MS : undefined },
  );
  const [ticked, setTicked] = useState<ReadonlySet<string>>(new Set());
  const [change, setChange] = useState<{ verb: "redrive" | "purge" | "export"; selection: Selection }>();
  const [topics] = useState(() => new Set<string>());
  // A tick must not outlive the filter under which its row was visible.
  useEffect(() => setTicked(new Set()), [filter.topic, filter.period, filter.q]);
  const { kind, name } = consumer;
  const { items = [] } = list.data ?? {};
  const isGroup = kind === "group";
  const open = items.find((letter) => letter.position === param("letter"));
  const ids = ticked.size > 0 ? [...ticked] : undefined;
  const filtered = !isAll(selectionOf(filter));
  const extent = ids ? "chosen" : filtered ? "matching" : "all";
  const begin = (verb: "redrive" | "purge" | "export") => () =>
    setChange({ verb, selection: ids ? { ids } : selectionOf(filter) });
  for (const { topic } of items) if (topic) topics.add(topic);
  const needs: Permission = [
    "Update",
    { group: `Group:${name}`, rule: `Bus:${consumer.bus}`, flow: `Flow:${name}` }[kind],
  ];
  const actions = items.length > 0 && (
    <>
      <Button compact icon={Download} onClick={begin("export")}>
        {t.export}
      </Button>
      <Button compact icon={Trash2} needs={needs} onClick={begin("purge")}>
        {t.purgeSome[extent](ticked.size)}
      </Button>
      <Button compact icon={RotateCw} needs={needs} onClick={begin("redrive")}>
        {t.redriveSome[extent](ticked.size)}
      </Button>
    </>
  );
  const columns: (Column<Letter> | false)[] = [
    { title: t.died(format.zone()), cell: (letter) => <Time ms={letter.diedMs} millis /> },
    isGroup && {
      title: t.topic,
      class: "mono",
      optional: true,
      cell: (letter) => shownName(letter.topic ?? format.UNKNOWN),
    },
    isGroup && {
      title: t.key,
      class: "mono",
      optional: true,
      cell: (letter) => visible(keyText(letter) || format.UNKNOWN),
    },
    !isGroup && !open && { title: t.event, class: "mono", optional: true, cell: (letter) => letter.id },
    !isGroup &&
      !consumer.target && {
        title: kind === "rule" ? t.target : t.step,
        class: "mono",
        optional: true,
        cell: (letter) => letter.stage ?? format.UNKNOWN,
      },
    kind !== "flow" && {
      title: t.attempts,
      number: true,
      optional: true,
      cell: (letter) => format.count(letter.attempts),
    },
    !isGroup && {
      title: t.reason,
      class: "fill",
      cell: (letter) => <span translate={false}>{translated(letter.reason ?? format.UNKNOWN)}</span>,
    },
    (isGroup || !open) && {
      title: t.body,
      class: isGroup ? "mono muted fill" : "mono muted",
      optional: !isGroup,
      cell: (letter) =>
        (letter.body ?? letter.bodyBase64) === undefined ? (
          <i>{t.hidden}</i>
        ) : (
          visible(bodyLine({ ...letter, decoded: { json: letter.decoded, truncated: letter.truncated } }))
        ),
    },
  ];
  const title = named ? (
    <a href={consumerHref(consumer)} translate={false}>
      {t.of[kind](hasOwnName(consumer.target) ? `${name} › ${consumer.target}` : shownName(name))}
    </a>
  ) : (
    common.pages["dead-letters"]
  );
  const panel = open && (
    <LetterPanel
      key={open.position}
      consumer={consumer}
      letter={open}
      needs={needs}
      onRedrive={() => setChange({ verb: "redrive", selection: { ids: [open.position] } })}
    />
  );
  return (
    <Split panel={panel}>
      <MissingBrokers missing={list.data?.missing} />
      {list.data?.searched != null && <Notice tone="warn">{t.partlySearched(list.data.searched)}</Notice>}
      <Card
        class="dead-letters roomy"
        title={title}
        note={items.length > 0 && t.oldestFirst}
        actions={actions}
        footer={(items.length > 0 || list.previous) && <Pager list={list} />}
      >
        {(filtered || items.length > 0) && <Filters consumer={consumer} seen={[...topics]} onRepeat={list.reload} />}
        <Loaded query={list}>
          {() =>
            items.length ? (
              <Table
                label={common.pages["dead-letters"]}
                columns={columns}
                rows={items}
                rowKey={(letter) => letter.position}
                rowHref={(letter) => hrefWith({ ...(named && paramsOf(consumer)), letter: letter.position })}
                current={open?.position}
                selected={ticked}
                onSelect={setTicked}
              />
            ) : filtered && !list.previous ? (
              <Empty icon={SearchX} action={<Button onClick={() => setFilter(NO_FILTER)}>{t.clearFilter}</Button>}>
                {t.noMatch}
              </Empty>
            ) : (
              <Empty icon={Inbox} command={listCommand(consumer)}>
                {list.previous ? common.pageEmpty : t.noLetters[kind]}
              </Empty>
            )
          }
        </Loaded>
      </Card>
      {change?.verb === "export" && (
        <ExportDialog consumer={consumer} selection={change.selection} onClose={() => setChange(undefined)} />
      )}
      {change && change.verb !== "export" && (
        <ChangeDialog
          consumer={consumer}
          verb={change.verb}
          selection={change.selection}
          needs={needs}
          onDone={() => setTicked(new Set())}
          onClose={() => setChange(undefined)}
        />
      )}
    </Split>
  );
}

function LetterPanel({
  consumer,
  letter,
  needs,
  onRedrive,
}: {
  consumer: Consumer;
  letter: Letter;
  needs: Permission;
  onRedrive: () => void;
}) {
  const close = () => setParams({ letter: null });
  const redrive = (
    <Button compact needs={needs} onClick={onRedrive}>
      {t.redrive}
    </Button>
  );
  if (consumer.kind === "group") {
    return (
      <MessagePanel topic={`%DLQ%${consumer.name}`} id={letter.position} onClose={close}>
        <Notice tone="warn" action={redrive}>
          {t.gaveUp(shownName(consumer.name), format.count(letter.attempts))}
        </Notice>
      </MessagePanel>
    );
  }
  const original =
    consumer.kind === "rule"
      ? href(["rules", consumer.bus ?? "", consumer.name], { event: letter.id })
      : letter.topic && href(["topics", letter.topic], { message: letter.id });
  const footer = original && (
    <Button kind="link" href={original}>
      {consumer.kind === "rule" ? t.showAttempts : t.showSource}
    </Button>
  );
  return (
    <Panel title={letter.id} onClose={close} footer={footer}>
      <section class="stack">
        <Notice tone="warn" action={redrive}>
          <span translate={false}>{translated(letter.reason ?? format.UNKNOWN)}</span>
        </Notice>
        <Facts
          facts={[
            [consumer.kind === "rule" ? t.target : t.step, <code key="">{letter.stage ?? format.UNKNOWN}</code>],
            [t.died(format.zone()), <Time key="" ms={letter.diedMs} millis />],
            letter.attempts != null && [t.attempts, format.count(letter.attempts)],
            [t.type, <code key="">{letter.tag ?? format.UNKNOWN}</code>],
          ]}
        />
      </section>
      <section class="stack">
        <BodyViewer bytes={bodyBytes(letter)} fileName={letter.id} />
        {letter.truncated && <p class="muted small">{t.onlyStart(format.bytes(letter.size))}</p>}
      </section>
    </Panel>
  );
}
