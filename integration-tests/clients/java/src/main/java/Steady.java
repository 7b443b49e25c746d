import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.apache.rocketmq.client.ClientConfig;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.consumer.rebalance.AllocateMessageQueueAveragely;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;

/** A light, continuous load for the runbook tests: a producer of numbered messages, or with --group their consumer. */
public final class Steady {
    private Steady() {}

    public static void main(String[] args) throws Exception {
        Flags flags = Flags.parse(args);
        System.setProperty("rocketmq.client.rebalance.waitInterval", "2000");
        System.setProperty("com.rocketmq.remoting.client.connect.timeout", "30000");
        try {
            if (flags.has("group")) {
                consume(flags);
            } else {
                produce(flags);
            }
        } catch (Exception failure) {
            // The client's threads would keep the process alive.
            failure.printStackTrace();
            System.exit(1);
        }
    }

    private static void configure(ClientConfig client, Flags flags) {
        client.setNamesrvAddr(flags.need("namesrv"));
        client.setPollNameServerInterval(Integer.parseInt(flags.get("route-ms", "1000")));
        client.setPersistConsumerOffsetInterval(500);
        // A consumer does not start if its first request times out, as it can on a busy machine.
        client.setMqClientApiTimeout(30_000);
    }

    /** Repeats each message until it is acknowledged, so the messages of a key are sent in order. */
    private static void produce(Flags flags) throws Exception {
        DefaultMQProducer producer = new DefaultMQProducer("steady", Stage.USER);
        configure(producer, flags);
        producer.setSendMsgTimeout(10_000);
        producer.start();
        int keys = Integer.parseInt(flags.get("keys", "0"));
        long pause = 1000 / Long.parseLong(flags.get("rate", "50"));
        long number = Long.parseLong(flags.get("first", "0"));
        long end = flags.has("count") ? number + Long.parseLong(flags.need("count")) : Long.MAX_VALUE;
        while (number < end) {
            Message message = Stage.message(flags.need("topic"), "{\"number\":" + number + "}");
            message.setKeys("n" + number);
            if (flags.has("level")) {
                message.setDelayTimeLevel(Integer.parseInt(flags.need("level")));
            }
            if (flags.has("delay-ms")) {
                message.getProperties().put("TIMER_DELAY_MS", flags.need("delay-ms"));
            }
            try {
                SendResult result = keys == 0
                    ? producer.send(message)
                    : producer.send(message, Steady::select, number % keys);
                if (result.getSendStatus() != SendStatus.SEND_OK) {
                    throw new IllegalStateException(result.getSendStatus().toString());
                }
                if (flags.has("recall-every") && number % Long.parseLong(flags.need("recall-every")) == 0) {
                    recall(producer, flags.need("topic"), result);
                }
                MessageQueue queue = result.getMessageQueue();
                print("sent", number++, queue.getBrokerName(), queue.getQueueId(), result.getQueueOffset(), 0);
            } catch (Exception failure) {
                System.out.println("refused " + number + " " + failure.toString().replace('\n', ' '));
                Thread.sleep(100);
            }
            Thread.sleep(pause);
        }
        System.exit(0);
    }

    /** Uses reflection, because the 4.x client has no recall. */
    private static void recall(DefaultMQProducer producer, String topic, SendResult sent) throws Exception {
        Object handle = SendResult.class.getMethod("getRecallHandle").invoke(sent);
        DefaultMQProducer.class.getMethod("recallMessage", String.class, String.class).invoke(producer, topic, handle);
    }

    private static MessageQueue select(List<MessageQueue> queues, Message message, Object key) {
        return queues.get((int) ((Long) key % queues.size()));
    }

    private static void consume(Flags flags) throws Exception {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(flags.need("group"), Stage.USER,
            new AllocateMessageQueueAveragely());
        configure(consumer, flags);
        if (!flags.has("from-last")) {
            consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        }
        if (flags.has("pop")) {
            DefaultMQPushConsumer.class.getMethod("setClientRebalance", boolean.class).invoke(consumer, false);
        }
        consumer.setConsumeThreadMin(2);
        consumer.setConsumeThreadMax(2);
        // By default, a shutdown commits the offsets without waiting for running listeners.
        consumer.setAwaitTerminationMillisWhenShutdown(5000);
        if (flags.has("retries")) {
            consumer.setMaxReconsumeTimes(Integer.parseInt(flags.need("retries")));
        }
        consumer.subscribe(flags.need("topic"), "*");
        if (flags.has("orderly")) {
            consumer.registerMessageListener((MessageListenerOrderly) (messages, context) ->
                accepts(messages.get(0), flags)
                    ? ConsumeOrderlyStatus.SUCCESS
                    : ConsumeOrderlyStatus.SUSPEND_CURRENT_QUEUE_A_MOMENT);
        } else {
            consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
                // The default is the shortest delay level, one second.
                context.setDelayLevelWhenNextConsume(Integer.parseInt(flags.get("level", "1")));
                return accepts(messages.get(0), flags)
                    ? ConsumeConcurrentlyStatus.CONSUME_SUCCESS
                    : ConsumeConcurrentlyStatus.RECONSUME_LATER;
            });
        }
        consumer.start();
        Runtime.getRuntime().addShutdownHook(new Thread(consumer::shutdown));
        System.out.println("ready");
    }

    /** Fails every Nth message while the file that --fail-while names exists. */
    private static boolean accepts(MessageExt message, Flags flags) {
        long number = Long.parseLong(Stage.text(message).replaceAll("\\D", ""));
        long every = Long.parseLong(flags.get("fail-every", "0"));
        boolean fails = every > 0 && number % every == 0 && Files.exists(Path.of(flags.need("fail-while")));
        print(fails ? "failed" : "received", number, message.getBrokerName(), message.getQueueId(),
            message.getQueueOffset(), message.getReconsumeTimes());
        return !fails;
    }

    private static void print(String event, long number, String broker, int queue, long offset, int retries) {
        System.out.println(event + " " + number + " " + broker + " " + queue + " " + offset + " " + retries);
    }
}
