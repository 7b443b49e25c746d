// Topics of special kinds: priorities and lite topics.
'use strict';

const { ConsumeResult, LitePushConsumerImpl } = require('rocketmq-client-nodejs');
const { equal, eventually, nothingMore, take, text, texts } = require('./stage');

async function priority(stage) {
  const producer = await stage.producer();
  // This client treats priority 0 as no priority.
  for (const level of [2, 1, 3]) {
    await producer.send(stage.message(`p${level}`, { priority: level }));
  }
  const consumer = await stage.simple();
  equal(['p3', 'p2', 'p1'], texts(await take(consumer, 3)), 'received');
  await nothingMore(consumer);
}

async function lite(stage) {
  const received = [];
  const consumer = await stage.start(new LitePushConsumerImpl({
    ...stage.options,
    consumerGroup: stage.group,
    bindTopic: stage.topic,
    messageListener: {
      consume: async message => {
        received.push(`${message.liteTopic}:${text(message)}`);
        return ConsumeResult.SUCCESS;
      },
    },
  }));
  const producer = await stage.producer();
  const send = async (...labels) => {
    for (const [liteTopic, body] of labels.map(label => label.split(':'))) {
      await producer.send(stage.message(body, { liteTopic }));
    }
  };
  await consumer.subscribeLite('red');
  await consumer.subscribeLite('green');
  await send('red:1', 'red:2', 'blue:1', 'green:1');
  await eventually('the messages of both lite topics', () => received.length >= 3);
  await consumer.unsubscribeLite('red');
  await send('red:3', 'green:2');
  await eventually('the message of the remaining lite topic', () => received.length >= 4);
  equal(['green:1', 'green:2', 'red:1', 'red:2'], received.sort(), 'received');
}

module.exports = { priority, lite };
