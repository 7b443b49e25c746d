import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.LongAdder;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.message.MessageView;

/** Consumes a backlog with slow push consumers, and prints their rate. Each body numbers its message group from 0. */
public final class OrderedLoad {
    private static final long WORK_MILLIS = 10;

    private static final Map<String, AtomicLong> NEXT = new ConcurrentHashMap<>();
    private static final LongAdder CONSUMED = new LongAdder();
    private static final LongAdder OUT_OF_ORDER = new LongAdder();

    private OrderedLoad() {}

    public static void main(String[] args) throws Exception {
        Flags flags = Flags.parse(args);
        ClientConfiguration where = Stage.where(flags, Stage.INVISIBLE);
        for (int i = Integer.parseInt(flags.need("consumers")); i > 0; i--) {
            // A consumer with one thread and the default cache would hold the message groups of many others.
            ClientServiceProvider.loadService().newPushConsumerBuilder().setClientConfiguration(where)
                .setConsumerGroup(flags.need("group")).setConsumptionThreadCount(1).setMaxCacheMessageCount(32)
                .setSubscriptionExpressions(Map.of(flags.need("topic"), FilterExpression.SUB_ALL))
                .setMessageListener(OrderedLoad::consume).build();
        }

        long millis = 1000 * Long.parseLong(flags.need("seconds"));
        Thread.sleep(millis);
        CONSUMED.reset();
        Thread.sleep(millis);
        System.out.println("rate " + CONSUMED.sum() * 1000 / millis);
        if (OUT_OF_ORDER.sum() > 0) {
            System.out.println(OUT_OF_ORDER.sum() + " messages were out of order");
        }
        Runtime.getRuntime().halt(OUT_OF_ORDER.sum() > 0 ? 1 : 0);
    }

    private static ConsumeResult consume(MessageView message) {
        AtomicLong next = NEXT.computeIfAbsent(message.getMessageGroup().orElseThrow(), name -> new AtomicLong());
        long number = Long.parseLong(Stage.text(message));
        if (number != next.get()) {
            OUT_OF_ORDER.increment();
        }
        PushCases.pause(WORK_MILLIS);
        next.set(number + 1);
        CONSUMED.increment();
        return ConsumeResult.SUCCESS;
    }
}
