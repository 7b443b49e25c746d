// Uses KafkaJS against a server whose topic `spread` has four empty partitions.
const assert = require("node:assert/strict");
const { CompressionTypes, Kafka, logLevel } = require("kafkajs");

/** @param {string} server @returns {Promise<void>} */
async function main(server) {
  const kafka = new Kafka({ brokers: [server], logLevel: logLevel.ERROR, connectionTimeout: 30000 });
  const [producer, consumer, admin] = [kafka.producer(), kafka.consumer({ groupId: "js" }), kafka.admin()];
  await Promise.all([producer, consumer, admin].map((it) => it.connect()));
  const messages = Array.from({ length: 500 }, (_, number) => ({ value: `${number}`, partition: number % 4 }));
  await producer.send({ topic: "spread", messages, compression: CompressionTypes.GZIP });
  await consumer.subscribe({ topic: "spread", fromBeginning: true });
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
  const [{ partitions }] = await admin.fetchOffsets({ groupId: "js", topics: ["spread"] });
  assert.deepEqual(partitions.map((it) => it.offset), Array(4).fill("125"));
  assert(await admin.createTopics({ topics: [{ topic: "a.b", numPartitions: 2 }] }));
  assert.deepEqual(await admin.listTopics(), ["a.b", "spread"]);
  await admin.deleteTopics({ topics: ["a.b"] });
  await Promise.all([producer.disconnect(), admin.disconnect()]);
  console.log("ok");
}

main(process.argv[2]);
