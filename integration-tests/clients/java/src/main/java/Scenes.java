import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.MessageSelector;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;

/** Healthy and faulty push consumers, for the tests of diagnoses. */
public final class Scenes {
    private Scenes() {}

    public static void main(String[] args) throws Exception {
        Flags flags = Flags.parse(args);
        Script.follow(flags.need("script"), (group, member, behaviour, topic, filter) -> {
            DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(group);
            consumer.setNamesrvAddr(flags.need("namesrv"));
            consumer.setInstanceName(member);
            consumer.setMqClientApiTimeout(30_000);
            consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
            consumer.subscribe(topic, filter.contains("=") ? MessageSelector.bySql(filter) : MessageSelector.byTag(filter));
            configure(consumer, behaviour);
            consumer.start();
            return consumer::shutdown;
        });
    }

    private static void configure(DefaultMQPushConsumer consumer, String behaviour) {
        consumer.setConsumeThreadMin(1);
        consumer.setConsumeThreadMax(1);
        switch (behaviour) {
            case "slow" -> {
                consumer.setPullBatchSize(1);
                consumer.setPullThresholdForQueue(1);
            }
            case "impatient" -> consumer.setMaxReconsumeTimes(0);
            case "suspended" -> consumer.suspend();
            // The package of this type differs between the releases.
            case "broadcasting" -> consumer.setMessageModel(Enum.valueOf(consumer.getMessageModel().getDeclaringClass(), "BROADCASTING"));
            default -> {}
        }
        if (behaviour.contains("ordered")) {
            consumer.registerMessageListener((MessageListenerOrderly) (messages, context) ->
                Script.consume(behaviour, messages.get(0).getTags())
                    ? ConsumeOrderlyStatus.SUCCESS : ConsumeOrderlyStatus.SUSPEND_CURRENT_QUEUE_A_MOMENT);
        } else {
            consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) ->
                Script.consume(behaviour, messages.get(0).getTags())
                    ? ConsumeConcurrentlyStatus.CONSUME_SUCCESS : ConsumeConcurrentlyStatus.RECONSUME_LATER);
        }
    }
}
