import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;

/** Consumes for process tests until it is stopped, and prints each message: id, queue, offset, retries, body. */
public final class Consume {
    private Consume() {}

    public static void main(String[] args) throws Exception {
        Flags flags = Flags.parse(args);
        try (Stage stage = new Stage("consume", flags.need("namesrv"), "", null)) {
            DefaultMQPushConsumer consumer = stage.push(flags.need("group"));
            // One thread prints the messages of a queue in their order.
            consumer.setConsumeThreadMin(1);
            consumer.setConsumeThreadMax(1);
            consumer.subscribe(flags.need("topic"), flags.get("tags", "*"));
            consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
                messages.forEach(each -> System.out.println(each.getMsgId() + " " + each.getQueueId() + " "
                    + each.getQueueOffset() + " " + each.getReconsumeTimes() + " " + Stage.text(each)));
                return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
            });
            consumer.start();
            Thread.currentThread().join();
        }
    }
}
