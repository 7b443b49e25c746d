// Open and discarded transactions, and the request that asks their producers for the outcome.

import { Hourglass } from "lucide-preact";
import {
  Badge,
  Button,
  type Column,
  Command,
  Empty,
  ErrorNote,
  Facts,
  ferromq,
  format,
  get,
  Notice,
  Panel,
  param,
  post,
  type Schema,
  Time,
  toast,
  useAction,
  usePagedList,
} from "../kit";
import { MessagePanel } from "../messages/MessagePanel";
import { translated } from "../texts/reports";
import { AbortButton } from "./AbortButton";
import { PendingList } from "./PendingList";
import { t } from "./texts";

type Transaction = Schema<"PendingTransaction">;

const checks = ({ checks, checksMax, kafkaState }: Transaction) => (kafkaState ? "" : t.checksOf(checks, checksMax));

function producersOf({ producers, kafkaState, problem, discarded }: Transaction) {
  if (discarded) return <Badge tone="warn">{t.discarded}</Badge>;
  if (kafkaState) return <Badge tone={problem ? "warn" : undefined}>{t.kafkaState(kafkaState)}</Badge>;
  return producers ? format.count(producers) : <Badge tone="warn">{t.noProducer}</Badge>;
}

export function Transactions() {
  const topic = param("topic");
  const list = usePagedList(["transactions", topic], ({ q, after, limit }, signal) =>
    get("/v1/transactions", { query: { q, after, limit, topic: topic.trim() }, signal }),
  );
  const items = list.data?.items ?? [];
  const isOfKafka = items.length > 0 && items.every((transaction) => transaction.kafkaState);
  const columns: Column<Transaction>[] = isOfKafka
    ? [{ title: t.state, cell: producersOf }]
    : [
        { title: t.producerGroup, class: "mono", optional: true, cell: (transaction) => transaction.producerGroup },
        { title: t.producers, number: true, cell: producersOf },
        { title: t.checks, number: true, optional: true, cell: checks },
      ];
  return (
    <PendingList<Transaction>
      label={t.transactions}
      list={list}
      rowKey={({ broker, offset, kafkaState, topic, id }) =>
        kafkaState ? `${topic}/${id}${kafkaState === "Lost" ? "/lost" : ""}` : `${broker}:${offset}`
      }
      columns={[
        { title: t.begun(format.zone()), cell: (transaction) => <Time ms={transaction.beginMs} /> },
        ...columns,
      ]}
      isOfKafka={isOfKafka}
      filter={t.transactionFilter}
      empty={
        <Empty icon={Hourglass} command="ferromq message transaction list">
          {t.noTransactions}
        </Empty>
      }
      panel={(transaction, onClose) => (
        <TransactionPanel key={transaction.id} transaction={transaction} onClose={onClose} />
      )}
    />
  );
}

function TransactionPanel({ transaction, onClose }: { transaction: Transaction; onClose: () => void }) {
  const { topic, broker, offset, producerGroup, producers, discarded } = transaction;
  const query = { topic, broker, offset };
  const check = useAction(async () => {
    await post("/v1/transactions/check", { query });
    toast(discarded ? t.restarted : t.asked(producerGroup));
  });
  if (transaction.kafkaState) {
    return (
      <Panel title={transaction.id} onClose={onClose}>
        <section class="stack">
          <Notice
            tone={transaction.problem ? "warn" : undefined}
            action={
              transaction.kafkaState === "Ongoing" && (
                <AbortButton id={transaction.id} beginMs={transaction.beginMs} topic={topic} />
              )
            }
          >
            {transaction.problem ? translated(transaction.problem) : t.kafkaOpen}
          </Notice>
          <Command text={ferromq("message transaction list", [transaction.id])} />
        </section>
      </Panel>
    );
  }
  const button = (
    <Button compact needs={["Update", `Topic:${topic}`]} busy={check.busy} onClick={check.run}>
      {discarded ? t.restartChecks : t.checkAgain}
    </Button>
  );
  return (
    <MessagePanel topic={topic} id={transaction.id} onClose={onClose}>
      <section class="stack">
        <Notice tone={producers && !discarded ? undefined : "warn"} action={button}>
          {discarded ? t.discardedNote : producers ? t.undecided : t.noProducerNote(producerGroup)}
        </Notice>
        <ErrorNote error={check.error} />
        <Facts
          facts={[
            [t.producerGroup, <code key="">{producerGroup}</code>],
            [t.checks, t.checksNote(checks(transaction))],
          ]}
        />
        <Command text={ferromq("message transaction check", [transaction.id], { topic })} />
      </section>
    </MessagePanel>
  );
}
