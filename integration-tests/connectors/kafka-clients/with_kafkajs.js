// Runs the steps of README.md with KafkaJS.
const assert = require("node:assert/strict");
const { setTimeout } = require("node:timers/promises");
const { CompressionTypes, Kafka, logLevel } = require("kafkajs");

/** @param {string} server @param {string} topic @returns {Promise<void>} */
async function main(server, topic) {
  const kafka = new Kafka({ brokers: [server], logLevel: logLevel.ERROR, connectionTimeout: 30000 });
  const [producer, consumer, admin] = [kafka.producer(), kafka.consumer({ groupId: topic }), kafka.admin()];
  await Promise.all([producer, consumer, admin].map((it) => it.connect()));
  const messages = Array.from({ length: 500 }, (_, number) => ({ value: `${number}`, partition: number % 4 }));
  await producer.send({ topic, messages, compression: CompressionTypes.GZIP });
  await consumer.subscribe({ topic, fromBeginning: true });
  /** @type {number[]} */
  const differences = [];
  await new Promise((resolve) =>
    consumer.run({
      eachMessage: async ({ partition, message }) => {
        if (differences.push(Number(message.value) - 4 * Number(message.offset) - partition) === 500) resolve(null);
      },
    }),
  );
  await consumer.disconnect();
  assert.deepEqual(differences, Array(500).fill(0));
  const [{ partitions }] = await admin.fetchOffsets({ groupId: topic, topics: [topic] });
  assert.deepEqual(partitions.map((it) => it.offset), Array(4).fill("125"));

  const transactional = kafka.producer({ transactionalId: topic, idempotent: true, maxInFlightRequests: 1 });
  await transactional.connect();
  for (const value of ["aborted", "committed"]) {
    const transaction = await transactional.transaction();
    await transaction.send({ topic, messages: [{ value, partition: 0 }] });
    const topics = [{ topic, partitions: [{ partition: 0, offset: "7" }] }];
    await transaction.sendOffsets({ consumerGroupId: `${topic}-${value}`, topics });
    await (value === "aborted" ? transaction.abort() : transaction.commit());
  }

  const other = { groupId: `${topic}-reset`, topic };
  await admin.setOffsets({ ...other, partitions: [{ partition: 0, offset: "5" }] });
  await admin.resetOffsets(other);
  const [reset] = await admin.fetchOffsets({ groupId: other.groupId, topics: [topic] });
  assert.deepEqual(reset.partitions.map((it) => it.offset), Array(4).fill("-1"));

  const created = `${topic}.new`;
  assert(await admin.createTopics({ waitForLeaders: false, topics: [{ topic: created, numPartitions: 2 }] }));
  while (!(await admin.listTopics()).includes(created)) await setTimeout(100);
  await admin.deleteTopics({ topics: [created] });
  await Promise.all([producer, transactional, admin].map((it) => it.disconnect()));
  console.log("ok");
}

main(process.argv[2], process.argv[3]);
