import java.util.List;
import org.apache.rocketmq.client.consumer.DefaultMQPullConsumer;
import org.apache.rocketmq.client.impl.MQClientAPIImpl;
import org.apache.rocketmq.client.impl.MQClientManager;
import org.apache.rocketmq.client.impl.factory.MQClientInstance;
import org.apache.rocketmq.common.message.MessageQueue;

/** The requests that delete several topics or groups. Client and broker need 5.5.1 for them. */
final class ListCases {
    private static final long TIMEOUT_MILLIS = 30_000;

    private ListCases() {}

    static void addTo(Suite suite) {
        suite.addWhenNamed("delete-lists", ListCases::deleteLists);
    }

    private static void deleteLists(Stage stage) throws Exception {
        List<String> topics = List.of(stage.topic(1), stage.topic(1));
        List<MessageQueue> queues = List.of(stage.queues(topics.get(0)).get(0), stage.queues(topics.get(1)).get(0));
        for (MessageQueue queue : queues) {
            stage.producer.send(Stage.message(queue.getTopic(), "m"), queue);
            Check.equal(1L, stage.producer.maxOffset(queue), "the end of " + queue);
        }
        MQClientInstance client = MQClientManager.getInstance().getOrCreateMQClientInstance(stage.producer);
        MQClientAPIImpl api = client.getMQClientAPIImpl();
        String broker = client.findBrokerAddressInPublish(queues.get(0).getBrokerName());

        String group = stage.group();
        DefaultMQPullConsumer consumer = stage.pull(group);
        consumer.pull(queues.get(0), "*", 0, 1);
        Check.that(api.getAllSubscriptionGroup(broker, TIMEOUT_MILLIS).getSubscriptionGroupTable().containsKey(group),
            "the group exists");
        consumer.shutdown();
        MQClientAPIImpl.class.getMethod("deleteSubscriptionGroupList", String.class, List.class, boolean.class, long.class)
            .invoke(api, broker, List.of(group, stage.group()), true, TIMEOUT_MILLIS);
        Check.that(!api.getAllSubscriptionGroup(broker, TIMEOUT_MILLIS).getSubscriptionGroupTable().containsKey(group),
            "the group is deleted");

        MQClientAPIImpl.class.getMethod("deleteTopicInBrokerList", String.class, List.class, long.class)
            .invoke(api, broker, topics, TIMEOUT_MILLIS);
        for (String topic : topics) {
            Check.that(!api.getAllTopicConfig(broker, TIMEOUT_MILLIS).getTopicConfigTable().containsKey(topic),
                topic + " is deleted");
        }
    }
}
