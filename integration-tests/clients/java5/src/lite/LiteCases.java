import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import org.apache.rocketmq.client.apis.ClientException;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.LitePushConsumer;
import org.apache.rocketmq.client.apis.consumer.OffsetOption;
import org.apache.rocketmq.client.apis.producer.Producer;

/** Lite topics, for the versions of this client that have them. */
final class LiteCases {
    private LiteCases() {}

    static void addTo(Map<String, Suite.Body> cases) {
        cases.put("lite", LiteCases::lite);
    }

    private static LitePushConsumer consumer(Stage stage, Queue<String> received) throws ClientException {
        return stage.closedAtEnd(ClientServiceProvider.loadService().newLitePushConsumerBuilder()
            .setClientConfiguration(stage.where).setConsumerGroup(stage.group).bindTopic(stage.topic)
            .setMessageListener(message -> {
                received.add(message.getLiteTopic().orElse("none") + ":" + Stage.text(message));
                boolean fails = Stage.text(message).startsWith("fails") && message.getDeliveryAttempt() == 1;
                return fails ? ConsumeResult.FAILURE : ConsumeResult.SUCCESS;
            }).build());
    }

    private static void send(Stage stage, Producer producer, String liteTopic, String... bodies)
        throws ClientException {
        for (String body : bodies) {
            producer.send(stage.message(body).setLiteTopic(liteTopic).build());
        }
    }

    private static void await(Queue<String> received, String... expected) throws InterruptedException {
        Check.eventually(Stage.PATIENCE_SECONDS, "all of " + List.of(expected) + " come, there are " + received,
            () -> received.size() >= expected.length);
        Check.equal(Stage.sorted(List.of(expected)), Stage.sorted(List.copyOf(received)), "received");
        received.clear();
    }

    private static void lite(Stage stage) throws Exception {
        Queue<String> received = new ConcurrentLinkedQueue<>();
        LitePushConsumer consumer = consumer(stage, received);
        Producer producer = stage.producer();
        consumer.subscribeLite("red");
        consumer.subscribeLite("green");
        send(stage, producer, "red", "1", "2");
        send(stage, producer, "blue", "1");
        send(stage, producer, "green", "1");
        await(received, "red:1", "red:2", "green:1");
        consumer.subscribeLite("blue", OffsetOption.MIN_OFFSET);
        await(received, "blue:1");
        consumer.unsubscribeLite("red");
        send(stage, producer, "red", "3");
        send(stage, producer, "blue", "2");
        await(received, "blue:2");
        send(stage, producer, "blue", "3", "fails");
        // A message that follows the failing one in the same delivery would come again with it.
        Check.eventually(Stage.PATIENCE_SECONDS, "the failing message comes", () -> received.contains("blue:fails"));
        send(stage, producer, "blue", "4");
        await(received, "blue:3", "blue:4", "blue:fails", "blue:fails");
    }
}
