import java.util.ArrayList;
import java.util.Collection;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.stream.IntStream;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendCallback;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.spring.core.RocketMQLocalRequestCallback;
import org.apache.rocketmq.spring.core.RocketMQTemplate;
import org.apache.rocketmq.spring.support.RocketMQHeaders;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ApplicationContext;
import org.springframework.messaging.Message;
import org.springframework.messaging.support.MessageBuilder;

/** Runs RocketMQ's Spring Boot starter against a nameserver or proxy. Each case has a topic on every broker. */
public final class Suite {
    /** A consumer that misses its first rebalance starts 20 s later, and its routes may be 30 s old. */
    private static final int PATIENCE_SECONDS = 90;
    private static final int QUEUES_PER_BROKER = 2;
    private static final String RUN = Long.toString(System.currentTimeMillis(), 36);

    private final ApplicationContext context;
    private final RocketMQTemplate template;

    private interface Case {
        void run(Suite suite, String topic) throws Exception;
    }

    private Suite(ApplicationContext context) {
        this.context = context;
        this.template = context.getBean(RocketMQTemplate.class);
    }

    public static void main(String[] args) {
        // On a busy machine, the first connection of a JVM can exceed the default of three seconds.
        System.setProperty("com.rocketmq.remoting.client.connect.timeout", "30000");
        try {
            System.exit(run(Flags.parse(args)) ? 0 : 1);
        } catch (Throwable failure) {
            // The client's threads would keep the JVM running.
            failure.printStackTrace();
            System.exit(1);
        }
    }

    private static boolean run(Flags flags) throws Exception {
        Map<String, Case> cases = new LinkedHashMap<>();
        cases.put("template", Suite::template);
        cases.put("tags", Suite::tags);
        cases.put("order", Suite::order);
        cases.put("transactions", Suite::transactions);
        cases.put("request-reply", Suite::requestReply);
        cases.put("retry", Suite::retry);
        String namesrv = flags.need("namesrv");
        createTopics(namesrv, flags.get("cluster", "DefaultCluster"), cases.keySet());
        if (flags.has("only")) {
            cases.keySet().retainAll(Set.of(flags.need("only").split(",")));
            Check.that(!cases.isEmpty(), "--only names no case");
        }
        Suite suite = new Suite(new SpringApplicationBuilder(Application.class)
            .properties("run=" + RUN, "rocketmq.name-server=" + namesrv, "rocketmq.producer.group=spring-" + RUN,
                "rocketmq.producer.send-message-timeout=10000", "spring.main.banner-mode=off",
                "logging.level.root=error")
            .run());
        int failed = 0;
        for (Map.Entry<String, Case> each : cases.entrySet()) {
            try {
                each.getValue().run(suite, each.getKey() + "-" + RUN);
                System.out.println("PASS " + each.getKey());
            } catch (Exception | AssertionError failure) {
                failed++;
                System.out.println("FAIL " + each.getKey() + ": " + failure.toString().replace('\n', ' '));
            }
        }
        System.out.println((cases.size() - failed) + " passed, " + failed + " failed");
        return failed == 0;
    }

    /** Listeners start with the application, so their topics must exist before it. */
    private static void createTopics(String namesrv, String cluster, Set<String> names) throws Exception {
        DefaultMQProducer producer = new DefaultMQProducer("topics-" + RUN);
        producer.setNamesrvAddr(namesrv);
        // On a busy machine, the first request spends the default of three seconds on loading classes.
        producer.setMqClientApiTimeout(10_000);
        producer.start();
        long brokers = producer.fetchPublishMessageQueues(cluster).stream().map(it -> it.getBrokerName()).distinct().count();
        for (String name : names) {
            String topic = name + "-" + RUN;
            producer.createTopic(cluster, topic, QUEUES_PER_BROKER, Map.of());
            Check.eventually(30, "the route of " + topic,
                () -> producer.fetchPublishMessageQueues(topic).size() == QUEUES_PER_BROKER * brokers);
        }
        producer.shutdown();
    }

    private static Message<String> message(String text) {
        return MessageBuilder.withPayload(text).build();
    }

    private static void await(int count, Collection<?> received) throws InterruptedException {
        Check.eventually(PATIENCE_SECONDS, count + " messages", () -> received.size() >= count);
    }

    private static List<String> sorted(Collection<String> texts) {
        return texts.stream().sorted().toList();
    }

    private void template(String topic) throws Exception {
        Check.equal(SendStatus.SEND_OK, template.syncSend(topic, "sync").getSendStatus(), "status");
        CompletableFuture<SendResult> sent = new CompletableFuture<>();
        template.asyncSend(topic, "async", new SendCallback() {
            @Override
            public void onSuccess(SendResult result) {
                sent.complete(result);
            }

            @Override
            public void onException(Throwable failure) {
                sent.completeExceptionally(failure);
            }
        });
        Check.equal(SendStatus.SEND_OK, sent.get(PATIENCE_SECONDS, TimeUnit.SECONDS).getSendStatus(), "status");
        template.sendOneWay(topic, "one-way");
        template.convertAndSend(topic, "订单");
        template.syncSend(topic, List.of(message("batch-1"), message("batch-2")));
        template.syncSendDelayTimeSeconds(topic, "delayed", 1);
        var received = context.getBean(Application.Texts.class).received;
        await(7, received);
        Check.equal(List.of("async", "batch-1", "batch-2", "delayed", "one-way", "sync", "订单"), sorted(received), "texts");
    }

    private void tags(String topic) throws Exception {
        // All go to one queue, so the unwanted message would be read before the others.
        for (String tag : List.of("draft", "paid", "sent")) {
            var message = MessageBuilder.withPayload(tag).setHeader(RocketMQHeaders.KEYS, "key").setHeader("shop", "north");
            template.syncSendOrderly(topic + ":" + tag, message.build(), "one queue");
        }
        var received = context.getBean(Application.Tagged.class).received;
        await(2, received);
        Check.equal(List.of("paid key north", "sent key north"),
            sorted(received.stream().map(it -> it.getTags() + " " + it.getKeys() + " " + it.getUserProperty("shop")).toList()),
            "tags, keys and headers");
    }

    private void retry(String topic) throws Exception {
        List<String> ids = new ArrayList<>();
        for (int i = 0; i < 4; i++) {
            ids.add(template.syncSend(topic, "fails once").getMsgId());
        }
        var retried = context.getBean(Application.FailsOnce.class).retried;
        await(ids.size(), retried);
        Check.equal(sorted(ids), sorted(retried.stream().map(MessageExt::getMsgId).toList()), "retried messages");
        Check.that(retried.stream().allMatch(it -> it.getReconsumeTimes() == 1), "each is retried once");
    }

    private void order(String topic) throws Exception {
        int customers = 8;
        List<Integer> numbers = IntStream.range(0, 25).boxed().toList();
        Set<Object> queues = new HashSet<>();
        for (int number : numbers) {
            for (int customer = 0; customer < customers; customer++) {
                var order = new Application.Order(customer, number, "");
                queues.add(template.syncSendOrderly(topic, order, String.valueOf(customer)).getMessageQueue());
            }
        }
        Check.equal(new HashSet<>(template.getProducer().fetchPublishMessageQueues(topic)), queues, "queues in use");
        var received = context.getBean(Application.Ordered.class).received;
        await(customers * numbers.size(), received);
        IntStream.range(0, customers).forEach(customer -> Check.equal(numbers,
            received.stream().filter(it -> it.customer() == customer).map(Application.Order::number).toList(),
            "orders of customer " + customer));
    }

    private void transactions(String topic) throws Exception {
        List<String> committed = new ArrayList<>();
        List<String> undecided = new ArrayList<>();
        // Four of each kind, so that each kind reaches every queue of two brokers.
        for (String kind : List.of("ROLLBACK ROLLBACK", "UNKNOWN ROLLBACK", "COMMIT COMMIT", "UNKNOWN COMMIT")) {
            String[] answers = kind.split(" ");
            for (int i = 0; i < 4; i++) {
                String name = kind + " " + i;
                template.sendMessageInTransaction(topic, MessageBuilder.withPayload(name).setHeader("name", name)
                    .setHeader("local", answers[0]).setHeader("check", answers[1]).build(), null);
                if (answers[0].equals("UNKNOWN")) {
                    undecided.add(name);
                }
                if (answers[1].equals("COMMIT")) {
                    committed.add(name);
                }
            }
        }
        var checked = context.getBean(Application.Transactions.class).checked;
        Check.eventually(PATIENCE_SECONDS, "a check of each open transaction", () -> checked.keySet().containsAll(undecided));
        var received = context.getBean(Application.Committed.class).received;
        await(committed.size(), received);
        Check.equal(sorted(committed), sorted(received), "delivered messages");
    }

    private void requestReply(String topic) throws Exception {
        long timeoutMillis = PATIENCE_SECONDS * 1000L;
        for (int number = 0; number < 20; number++) {
            Application.Order reply = template.sendAndReceive(topic, new Application.Order(1, number, "price?"),
                Application.Order.class, timeoutMillis);
            Check.equal(new Application.Order(1, number, "re: price?"), reply, "reply");
        }
        CompletableFuture<Application.Order> reply = new CompletableFuture<>();
        template.sendAndReceive(topic, new Application.Order(2, 0, "later"), new RocketMQLocalRequestCallback<Application.Order>() {
            @Override
            public void onSuccess(Application.Order order) {
                reply.complete(order);
            }

            @Override
            public void onException(Throwable failure) {
                reply.completeExceptionally(failure);
            }
        }, timeoutMillis);
        Check.equal(new Application.Order(2, 0, "re: later"), reply.get(PATIENCE_SECONDS, TimeUnit.SECONDS), "reply to a callback");
    }
}
