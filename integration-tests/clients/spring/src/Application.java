import java.util.Map;
import java.util.Queue;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedQueue;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.spring.annotation.ConsumeMode;
import org.apache.rocketmq.spring.annotation.RocketMQMessageListener;
import org.apache.rocketmq.spring.annotation.RocketMQTransactionListener;
import org.apache.rocketmq.spring.core.RocketMQListener;
import org.apache.rocketmq.spring.core.RocketMQLocalTransactionListener;
import org.apache.rocketmq.spring.core.RocketMQLocalTransactionState;
import org.apache.rocketmq.spring.core.RocketMQReplyListener;
import org.springframework.boot.SpringBootConfiguration;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.messaging.Message;
import org.springframework.stereotype.Component;

/** A Spring Boot application with one listener for each case. The property {@code run} makes all names unique. */
@SpringBootConfiguration(proxyBeanMethods = false)
@EnableAutoConfiguration
public class Application {
    public record Order(int customer, int number, String note) {}

    @Component
    @RocketMQMessageListener(topic = "template-${run}", consumerGroup = "template-${run}")
    public static class Texts implements RocketMQListener<String> {
        final Queue<String> received = new ConcurrentLinkedQueue<>();

        @Override
        public void onMessage(String text) {
            received.add(text);
        }
    }

    @Component
    @RocketMQMessageListener(topic = "tags-${run}", consumerGroup = "tags-${run}", selectorExpression = "paid || sent")
    public static class Tagged implements RocketMQListener<MessageExt> {
        final Queue<MessageExt> received = new ConcurrentLinkedQueue<>();

        @Override
        public void onMessage(MessageExt message) {
            received.add(message);
        }
    }

    /** Fails at the first delivery of each message, which is then retried after one second. */
    @Component
    @RocketMQMessageListener(topic = "retry-${run}", consumerGroup = "retry-${run}", delayLevelWhenNextConsume = 1)
    public static class FailsOnce implements RocketMQListener<MessageExt> {
        final Queue<MessageExt> retried = new ConcurrentLinkedQueue<>();

        @Override
        public void onMessage(MessageExt message) {
            if (message.getReconsumeTimes() == 0) {
                throw new IllegalStateException("the first delivery fails on purpose");
            }
            retried.add(message);
        }
    }

    @Component
    @RocketMQMessageListener(topic = "order-${run}", consumerGroup = "order-${run}", consumeMode = ConsumeMode.ORDERLY)
    public static class Ordered implements RocketMQListener<Order> {
        final Queue<Order> received = new ConcurrentLinkedQueue<>();

        @Override
        public void onMessage(Order order) {
            received.add(order);
        }
    }

    @Component
    @RocketMQMessageListener(topic = "transactions-${run}", consumerGroup = "transactions-${run}")
    public static class Committed implements RocketMQListener<String> {
        final Queue<String> received = new ConcurrentLinkedQueue<>();

        @Override
        public void onMessage(String text) {
            received.add(text);
        }
    }

    /** The headers {@code local} and {@code check} of a message contain the answers for its transaction. */
    @RocketMQTransactionListener
    public static class Transactions implements RocketMQLocalTransactionListener {
        final Map<String, RocketMQLocalTransactionState> checked = new ConcurrentHashMap<>();

        @Override
        @SuppressWarnings("rawtypes")
        public RocketMQLocalTransactionState executeLocalTransaction(Message message, Object argument) {
            return RocketMQLocalTransactionState.valueOf((String) message.getHeaders().get("local"));
        }

        @Override
        @SuppressWarnings("rawtypes")
        public RocketMQLocalTransactionState checkLocalTransaction(Message message) {
            var state = RocketMQLocalTransactionState.valueOf((String) message.getHeaders().get("check"));
            checked.put((String) message.getHeaders().get("name"), state);
            return state;
        }
    }

    @Component
    @RocketMQMessageListener(topic = "request-reply-${run}", consumerGroup = "request-reply-${run}")
    public static class Responder implements RocketMQReplyListener<Order, Order> {
        @Override
        public Order onMessage(Order order) {
            return new Order(order.customer(), order.number(), "re: " + order.note());
        }
    }
}
