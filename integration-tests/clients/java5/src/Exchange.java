import java.time.Duration;
import java.util.Map;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.consumer.PushConsumer;
import org.apache.rocketmq.client.apis.consumer.SimpleConsumer;
import org.apache.rocketmq.client.apis.producer.Producer;

/** Sends tagged messages until a push consumer and a simple consumer have each got one, and prints the number of rounds. */
public final class Exchange {
    private static final ClientServiceProvider CLIENT = ClientServiceProvider.loadService();

    private Exchange() {}

    public static void main(String[] args) {
        try {
            System.out.println("rounds " + exchange(Flags.parse(args)));
            System.exit(0);
        } catch (Exception failure) {
            // The client's threads would keep the process alive.
            failure.printStackTrace();
            System.exit(1);
        }
    }

    private static int exchange(Flags flags) throws Exception {
        ClientConfiguration where = Stage.where(flags, Duration.ofSeconds(30));
        String topic = flags.need("topic");
        Map<String, FilterExpression> filters = Map.of(topic, new FilterExpression(flags.need("tags")));
        AtomicBoolean isPushed = new AtomicBoolean();
        PushConsumer push = CLIENT.newPushConsumerBuilder().setClientConfiguration(where)
            .setConsumerGroup(flags.need("push")).setSubscriptionExpressions(filters)
            .setMessageListener(message -> {
                isPushed.set(true);
                return ConsumeResult.SUCCESS;
            }).build();
        SimpleConsumer simple = CLIENT.newSimpleConsumerBuilder().setClientConfiguration(where)
            .setConsumerGroup(flags.need("simple")).setSubscriptionExpressions(filters)
            .setAwaitDuration(Duration.ofSeconds(5)).build();
        Producer producer = CLIENT.newProducerBuilder().setClientConfiguration(where).setTopics(topic).build();
        int rounds = 0;
        for (boolean hasReceived = false; !hasReceived || !isPushed.get(); rounds++) {
            for (String tag : flags.need("send").split(",")) {
                producer.send(CLIENT.newMessageBuilder().setTopic(topic).setTag(tag).setBody("{}".getBytes()).build());
            }
            hasReceived |= !simple.receive(16, Stage.INVISIBLE).isEmpty();
        }
        producer.close();
        simple.close();
        push.close();
        return rounds;
    }
}
