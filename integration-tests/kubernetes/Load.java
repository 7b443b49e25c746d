import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.Set;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.StaticSessionCredentialsProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;

/**
 * Sends and consumes numbered messages with the official clients of three protocols, with TLS, a
 * user, and the clients' default retries. Each protocol has the topic and the group NAME-PROTOCOL.
 *
 * <p>Arguments: NAME GRPC REMOTING KAFKA USER PASSWORD CERTIFICATES. Each line of standard input is
 * answered with one line of JSON, which covers the time since the line before.
 */
public final class Load {
    private static final long SEND_INTERVAL_MS = 100;
    /** The first request for a route also loads the JVM's classes for TLS. */
    private static final int ROUTE_TIMEOUT_MS = 30_000;

    private interface Sender {
        void send(String body) throws Exception;
    }

    /** The messages of one protocol. */
    private static final class Ledger {
        final String topic;
        private final List<Integer> acknowledged = new ArrayList<>();
        private final Set<Integer> received = new HashSet<>();
        private int failed;
        private long lastAcknowledgedNs;
        private long longestPauseNs;

        Ledger(String topic) {
            this.topic = topic;
        }

        void produce(Sender sender) {
            lastAcknowledgedNs = System.nanoTime();
            new Thread(() -> {
                for (int number = 0; ; number++) {
                    try {
                        Thread.sleep(SEND_INTERVAL_MS);
                        sender.send(Integer.toString(number));
                        acknowledge(number);
                    } catch (Exception error) {
                        fail(error);
                    }
                }
            }).start();
        }

        synchronized void acknowledge(int number) {
            long now = System.nanoTime();
            longestPauseNs = Math.max(longestPauseNs, now - lastAcknowledgedNs);
            lastAcknowledgedNs = now;
            acknowledged.add(number);
        }

        synchronized void fail(Exception error) {
            failed++;
            System.err.println(java.time.LocalTime.now() + " " + topic + ": " + error + " " + error.getCause());
        }

        synchronized void receive(String body) {
            received.add(Integer.valueOf(body));
        }

        synchronized String report() {
            var missing = acknowledged.stream().filter(number -> !received.contains(number)).toList();
            String report = String.format(
                "\"%s\": {\"acknowledged\": %s, \"missing\": %s, \"failed\": %d, \"pause_ms\": %d}",
                topic, acknowledged, missing, failed, longestPauseNs / 1_000_000);
            failed = 0;
            longestPauseNs = 0;
            return report;
        }
    }

    public static void main(String[] arguments) throws Exception {
        Thread.currentThread().setUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });

        String name = arguments[0];
        String user = arguments[4];
        String password = arguments[5];
        var ledgers = List.of(
            grpc(new Ledger(name + "-grpc"), arguments[1], user, password),
            remoting(new Ledger(name + "-remoting"), arguments[2], user, password),
            kafka(new Ledger(name + "-kafka"), arguments[3], user, password, Path.of(arguments[6])));

        for (var input = new Scanner(System.in); input.hasNextLine(); input.nextLine()) {
            System.out.println("{" + String.join(", ", ledgers.stream().map(Ledger::report).toList()) + "}");
        }
        Runtime.getRuntime().halt(0);
    }

    private static Ledger grpc(Ledger ledger, String address, String user, String password) throws Exception {
        var provider = ClientServiceProvider.loadService();
        var configuration = ClientConfiguration.newBuilder()
            .setEndpoints(address)
            .setCredentialProvider(new StaticSessionCredentialsProvider(user, password))
            .build();

        provider.newPushConsumerBuilder()
            .setClientConfiguration(configuration)
            .setConsumerGroup(ledger.topic)
            .setSubscriptionExpressions(Map.of(ledger.topic, FilterExpression.SUB_ALL))
            .setMessageListener(message -> {
                ledger.receive(StandardCharsets.UTF_8.decode(message.getBody()).toString());
                return ConsumeResult.SUCCESS;
            })
            .build();

        var producer = provider.newProducerBuilder().setClientConfiguration(configuration).setTopics(ledger.topic).build();
        ledger.produce(body -> producer.send(
            provider.newMessageBuilder().setTopic(ledger.topic).setBody(body.getBytes(StandardCharsets.UTF_8)).build()));
        return ledger;
    }

    private static Ledger remoting(Ledger ledger, String address, String user, String password) throws Exception {
        var signer = new AclClientRPCHook(new SessionCredentials(user, password));

        var consumer = new DefaultMQPushConsumer(ledger.topic, signer);
        consumer.setNamesrvAddr(address);
        consumer.setUseTLS(true);
        consumer.setMqClientApiTimeout(ROUTE_TIMEOUT_MS);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(ledger.topic, "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            messages.forEach(message -> ledger.receive(new String(message.getBody(), StandardCharsets.UTF_8)));
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();

        var producer = new DefaultMQProducer(ledger.topic, signer);
        producer.setNamesrvAddr(address);
        producer.setUseTLS(true);
        producer.setMqClientApiTimeout(ROUTE_TIMEOUT_MS);
        producer.start();
        ledger.produce(body -> {
            var status = producer.send(new Message(ledger.topic, body.getBytes(StandardCharsets.UTF_8))).getSendStatus();
            if (status != SendStatus.SEND_OK) {
                throw new IllegalStateException(status.toString());
            }
        });
        return ledger;
    }

    private static Ledger kafka(Ledger ledger, String address, String user, String password, Path certificates) throws Exception {
        var settings = new HashMap<String, Object>(Map.of(
            "bootstrap.servers", address,
            "security.protocol", "SASL_SSL",
            "sasl.mechanism", "PLAIN",
            "sasl.jaas.config", String.format(
                "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"%s\" password=\"%s\";", user, password),
            "ssl.truststore.type", "PEM",
            "ssl.truststore.certificates", Files.readString(certificates),
            "ssl.endpoint.identification.algorithm", ""));
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());

        settings.putAll(Map.of("group.id", ledger.topic, "auto.offset.reset", "earliest"));
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(ledger.topic));
        new Thread(() -> {
            while (true) {
                consumer.poll(Duration.ofSeconds(1)).forEach(record -> ledger.receive(record.value()));
            }
        }).start();

        ledger.produce(body -> producer.send(new ProducerRecord<>(ledger.topic, body, body)).get());
        return ledger;
    }
}
