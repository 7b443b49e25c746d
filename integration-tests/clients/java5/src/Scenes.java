import java.time.Duration;
import java.util.Map;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.consumer.FilterExpressionType;
import org.apache.rocketmq.client.apis.consumer.SimpleConsumer;
import org.apache.rocketmq.client.apis.message.MessageView;

/** Healthy and faulty consumers, for the tests of diagnoses. */
public final class Scenes {
    private static final ClientServiceProvider CLIENT = ClientServiceProvider.loadService();

    private Scenes() {}

    public static void main(String[] args) throws Exception {
        Flags flags = Flags.parse(args);
        ClientConfiguration where = Stage.where(flags, Duration.ofSeconds(30));
        Script.follow(flags.need("script"), (group, member, behaviour, topic, filter) -> {
            FilterExpressionType type = filter.contains("=") ? FilterExpressionType.SQL92 : FilterExpressionType.TAG;
            Map<String, FilterExpression> filters = Map.of(topic, new FilterExpression(filter, type));
            if (behaviour.equals("suspended") || behaviour.startsWith("simple")) {
                SimpleConsumer simple = CLIENT.newSimpleConsumerBuilder().setClientConfiguration(where).setConsumerGroup(group)
                    .setSubscriptionExpressions(filters).setAwaitDuration(Duration.ofSeconds(5)).build();
                if (behaviour.startsWith("simple")) {
                    receive(simple, behaviour);
                }
                return simple;
            }
            return CLIENT.newPushConsumerBuilder().setClientConfiguration(where).setConsumerGroup(group)
                .setSubscriptionExpressions(filters).setConsumptionThreadCount(1)
                .setMaxCacheMessageCount(behaviour.equals("slow") ? 4 : 1024)
                .setMessageListener(message ->
                    Script.consume(behaviour, message.getTag().orElse("")) ? ConsumeResult.SUCCESS : ConsumeResult.FAILURE)
                .build();
        });
    }

    /** Receives until the consumer is closed, and acknowledges no message with the tag `bad`. */
    private static void receive(SimpleConsumer simple, String behaviour) {
        simple.receiveAsync(1, Duration.ofSeconds(10)).thenAcceptAsync(messages -> {
            for (MessageView message : messages) {
                if (behaviour.contains("extending")) {
                    simple.changeInvisibleDurationAsync(message, Duration.ofHours(1));
                } else if (Script.consume(behaviour, message.getTag().orElse(""))) {
                    simple.ackAsync(message);
                }
            }
            receive(simple, behaviour);
        }, Thread::startVirtualThread);
    }
}
