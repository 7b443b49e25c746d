import java.util.*;
import java.util.concurrent.*;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.*;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;

/** Prints four messages, and sends one that the client compresses. Arguments: NAMESERVER TOPIC GROUP. */
class WithRemoting {
    public static void main(String[] arguments) throws Exception {
        BlockingQueue<String> lines = new LinkedBlockingQueue<>();
        var consumer = new DefaultMQPushConsumer(arguments[2]);
        consumer.setNamesrvAddr(arguments[0]);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(arguments[1], "paid");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            messages.forEach(it -> lines.add(String.join(" ", it.getKeys(), it.getTags(), it.getProperty("region"), new String(it.getBody()))));
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        Set<String> seen = new TreeSet<>();
        while (seen.size() < 4) seen.add(lines.take());
        System.out.println(seen);

        var producer = new DefaultMQProducer(arguments[2]);
        producer.setNamesrvAddr(arguments[0]);
        producer.start();
        var message = new Message(arguments[1], "paid", "k", "z".repeat(10_000).getBytes());
        message.putUserProperty("region", "eu");
        producer.send(message, 60_000);
        System.exit(0);
    }
}
