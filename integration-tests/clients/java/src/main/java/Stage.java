import java.lang.reflect.Method;
import java.nio.charset.StandardCharsets;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Collectors;
import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.client.ClientConfig;
import org.apache.rocketmq.client.consumer.DefaultLitePullConsumer;
import org.apache.rocketmq.client.consumer.DefaultMQPullConsumer;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.PullResult;
import org.apache.rocketmq.client.consumer.PullStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.rebalance.AllocateMessageQueueAveragely;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.TransactionListener;
import org.apache.rocketmq.client.producer.TransactionMQProducer;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;
import org.apache.rocketmq.remoting.RPCHook;
import org.apache.rocketmq.remoting.exception.RemotingException;

/** What one case stands on: names nobody else uses, a producer, and consumers that are shut down when the case ends. */
final class Stage implements AutoCloseable {
    /** A consumer that meets its own first timer starts up to 20 s later, and its route may be 30 s old. */
    static final int PATIENCE_SECONDS = 60;

    private static final String RUN = Long.toString(System.currentTimeMillis(), 36);
    private static final AtomicInteger NEXT = new AtomicInteger();
    /** What signs the requests of every client, if the environment names a user. */
    static final RPCHook USER = user(System.getenv("FERROMQ_ACCESS_KEY"), System.getenv("FERROMQ_SECRET_KEY"));

    final String namesrv;
    final String cluster;
    final DefaultMQProducer producer;
    private final String name;
    private final Deque<Runnable> closing = new ArrayDeque<>();

    Stage(String name, String namesrv, String cluster, DefaultMQProducer producer) {
        this.name = name;
        this.namesrv = namesrv;
        this.cluster = cluster;
        this.producer = producer;
    }

    private static RPCHook user(String accessKey, String secretKey) {
        return accessKey == null ? null : new AclClientRPCHook(new SessionCredentials(accessKey, secretKey));
    }

    static DefaultMQProducer startProducer(String namesrv) throws MQClientException {
        DefaultMQProducer producer = new DefaultMQProducer("P-" + RUN + "-" + NEXT.incrementAndGet(), USER);
        configure(producer, namesrv);
        producer.setSendMsgTimeout(10_000);
        producer.start();
        connect(producer);
        return producer;
    }

    /**
     * Connects to the nameserver. On a busy machine, the first connection can exceed the client's fixed timeouts,
     * and a send would then take the queues of the template topic.
     */
    private static void connect(DefaultMQProducer producer) {
        for (int attempt = 0; attempt < 5; attempt++) {
            try {
                producer.fetchPublishMessageQueues(producer.getCreateTopicKey());
                return;
            } catch (MQClientException failure) {
                if (!(failure.getCause() instanceof RemotingException)) {
                    return;
                }
            }
        }
    }

    private static void configure(ClientConfig client, String namesrv) {
        client.setNamesrvAddr(namesrv);
        // On a busy machine, the first request spends the default of three seconds on loading classes.
        client.setMqClientApiTimeout(10_000);
        client.setInstanceName("suite-" + RUN + "-" + NEXT.incrementAndGet());
    }

    DefaultMQProducer ownProducer() throws MQClientException {
        DefaultMQProducer own = startProducer(namesrv);
        closing.push(own::shutdown);
        return own;
    }

    TransactionMQProducer transactions(TransactionListener listener) throws MQClientException {
        TransactionMQProducer own = new TransactionMQProducer(fresh("P"), USER);
        configure(own, namesrv);
        own.setSendMsgTimeout(10_000);
        own.setTransactionListener(listener);
        own.start();
        closing.push(own::shutdown);
        return own;
    }

    String fresh(String kind) {
        return kind + "-" + name + "-" + RUN + "-" + NEXT.incrementAndGet();
    }

    String group() {
        return fresh("G");
    }

    /** A topic that exists, with this many queues, made as an official client makes it. */
    String topic(int queues) throws Exception {
        return topic(fresh("T"), queues);
    }

    /** The queues are divided among all brokers if that is possible evenly. Otherwise one broker has all of them. */
    String topic(String topic, int queues) throws Exception {
        List<String> brokers = brokers();
        if (queues % brokers.size() == 0) {
            createTopic(cluster, topic, queues / brokers.size());
        } else {
            createTopic(brokers.get(Math.floorMod(topic.hashCode(), brokers.size())), topic, queues);
        }
        Check.eventually(10, "the route of " + topic,
            () -> producer.fetchPublishMessageQueues(topic).size() == queues);
        return topic;
    }

    /** The names of the cluster's broker groups. Each of them has a topic with the name of the cluster. */
    List<String> brokers() throws MQClientException {
        return queues(cluster).stream().map(MessageQueue::getBrokerName).distinct().toList();
    }

    /** 5.x added a map of attributes as the last argument of createTopic. */
    void createTopic(String key, String topic, int queues) throws Exception {
        for (Method method : DefaultMQProducer.class.getMethods()) {
            if (method.getName().equals("createTopic") && method.getParameterCount() <= 4) {
                Class<?>[] types = method.getParameterTypes();
                if (types.length == 3) {
                    method.invoke(producer, key, topic, queues);
                    return;
                }
                if (types[3] == Map.class) {
                    method.invoke(producer, key, topic, queues, Map.of());
                    return;
                }
            }
        }
        throw new IllegalStateException("this client has no createTopic");
    }

    List<MessageQueue> queues(String topic) throws MQClientException {
        List<MessageQueue> queues = new ArrayList<>(producer.fetchPublishMessageQueues(topic));
        queues.sort(null);
        return queues;
    }

    /** Identifies a queue within its topic: a queue id is unique only within one broker. */
    static String place(MessageQueue queue) {
        return queue.getBrokerName() + "/" + queue.getQueueId();
    }

    static String place(MessageExt message) {
        return message.getBrokerName() + "/" + message.getQueueId();
    }

    static Message message(String topic, String body) {
        return new Message(topic, bytes(body));
    }

    static byte[] bytes(String text) {
        return text.getBytes(StandardCharsets.UTF_8);
    }

    static String text(Message message) {
        return new String(message.getBody(), StandardCharsets.UTF_8);
    }

    static List<String> texts(Iterable<? extends Message> messages) {
        List<String> texts = new ArrayList<>();
        messages.forEach(message -> texts.add(text(message)));
        return texts;
    }

    /** A push consumer that reads from the first offset, configured and not yet started. */
    DefaultMQPushConsumer push(String group) {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(group, USER, new AllocateMessageQueueAveragely());
        configure(consumer, namesrv);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        closing.push(consumer::shutdown);
        return consumer;
    }

    /** Starts a push consumer that acknowledges all it gets and keeps it in the returned queue. */
    Queue<MessageExt> collect(DefaultMQPushConsumer consumer, String topic, String tags) throws MQClientException {
        Queue<MessageExt> received = new ConcurrentLinkedQueue<>();
        consumer.subscribe(topic, tags);
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            received.addAll(messages);
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        return received;
    }

    /** The queues of a topic which a push consumer owns now. */
    static Set<MessageQueue> owned(DefaultMQPushConsumer consumer, String topic) {
        return consumer.getDefaultMQPushConsumerImpl().getRebalanceImpl().getProcessQueueTable().keySet().stream()
            .filter(queue -> queue.getTopic().equals(topic))
            .collect(Collectors.toSet());
    }

    /** MessageModel lives in another package since 5.x. */
    static void broadcasting(DefaultMQPushConsumer consumer) throws Exception {
        for (Method method : DefaultMQPushConsumer.class.getMethods()) {
            if (method.getName().equals("setMessageModel")) {
                Class<?> model = method.getParameterTypes()[0];
                method.invoke(consumer, model.getField("BROADCASTING").get(null));
                return;
            }
        }
        throw new IllegalStateException("this client has no setMessageModel");
    }

    DefaultMQPullConsumer pull(String group) throws MQClientException {
        DefaultMQPullConsumer consumer = new DefaultMQPullConsumer(group, USER);
        configure(consumer, namesrv);
        consumer.start();
        closing.push(consumer::shutdown);
        return consumer;
    }

    /** A lite pull consumer, configured and not yet started. */
    DefaultLitePullConsumer lite(String group) {
        DefaultLitePullConsumer consumer = new DefaultLitePullConsumer(group, USER);
        configure(consumer, namesrv);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        closing.push(consumer::shutdown);
        return consumer;
    }

    /** All messages a topic holds now, queue by queue in offset order, read by pulling. */
    List<MessageExt> stored(String topic) throws Exception {
        DefaultMQPullConsumer consumer = pull(group());
        List<MessageExt> messages = new ArrayList<>();
        List<MessageQueue> queues = new ArrayList<>(consumer.fetchSubscribeMessageQueues(topic));
        queues.sort(null);
        for (MessageQueue queue : queues) {
            long offset = 0;
            PullResult result;
            while ((result = consumer.pull(queue, "*", offset, 32)).getPullStatus() == PullStatus.FOUND) {
                messages.addAll(result.getMsgFoundList());
                Check.that(result.getNextBeginOffset() > offset, "a pull of %s at %d goes on", queue, offset);
                offset = result.getNextBeginOffset();
            }
        }
        return messages;
    }

    @Override
    public void close() {
        while (!closing.isEmpty()) {
            closing.pop().run();
        }
    }
}
