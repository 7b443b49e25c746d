// Uses the grants of `kafka-acls.sh`: `ann` is a producer of `shop.orders` with the id `shop-1`, and
// `bob` is a consumer of `shop.*` in the groups `billing*`. The argument is SERVER.
import java.time.Duration;
import java.util.*;
import java.util.concurrent.Callable;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.*;
import org.apache.kafka.common.serialization.*;

public class WithGrants {
    static final String TOPIC = "shop.orders";
    static String server;

    public static void main(String[] arguments) throws Exception {
        server = arguments[0];
        send("ann", TOPIC);
        transact("ann", "shop-1");
        List<String> values = consume("bob", TOPIC, "billing-eu");
        if (!values.equals(List.of("idempotent", "transactional"))) {
            throw new AssertionError(values);
        }

        refused(TopicAuthorizationException.class, () -> send("ann", "payroll"));
        refused(TransactionalIdAuthorizationException.class, () -> transact("ann", "shop-2"));
        refused(AuthorizationException.class, () -> consume("ann", TOPIC, "billing"));
        refused(AuthorizationException.class, () -> send("bob", TOPIC));
        refused(TransactionalIdAuthorizationException.class, () -> transact("bob", "shop-1"));
        refused(TopicAuthorizationException.class, () -> consume("bob", "payroll", "billing"));
        refused(GroupAuthorizationException.class, () -> consume("bob", TOPIC, "audit"));
        for (String user : List.of("ann", "bob")) {
            administer(user);
        }
        System.out.println("ok");
    }

    static Map<String, Object> settings(String user) {
        String login = "org.apache.kafka.common.security.plain.PlainLoginModule required "
            + "username=" + user + " password=secret;";
        return new HashMap<>(Map.of("bootstrap.servers", server, "security.protocol", "SASL_PLAINTEXT",
            "sasl.mechanism", "PLAIN", "sasl.jaas.config", login));
    }

    static Object send(String user, String topic) throws Exception {
        try (var producer = new KafkaProducer<>(settings(user), new StringSerializer(), new StringSerializer())) {
            return producer.send(new ProducerRecord<>(topic, "idempotent")).get();
        }
    }

    static Object transact(String user, String id) {
        var settings = settings(user);
        settings.put("transactional.id", id);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            producer.initTransactions();
            producer.beginTransaction();
            producer.send(new ProducerRecord<>(TOPIC, "transactional"));
            producer.commitTransaction();
            return id;
        }
    }

    static List<String> consume(String user, String topic, String group) {
        var settings = settings(user);
        settings.putAll(Map.of("group.id", group, "auto.offset.reset", "earliest",
            "isolation.level", "read_committed", "enable.auto.commit", false));
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            List<String> values = new ArrayList<>();
            while (values.size() < 2) {
                consumer.poll(Duration.ofMillis(200)).forEach(record -> values.add(record.value()));
            }
            consumer.commitSync();
            return values;
        }
    }

    static void administer(String user) throws Exception {
        var resource = new ConfigResource(ConfigResource.Type.TOPIC, TOPIC);
        var edit = new AlterConfigOp(new ConfigEntry("retention.ms", "1"), AlterConfigOp.OpType.SET);
        try (Admin admin = Admin.create(settings(user))) {
            Set<String> topics = admin.listTopics().names().get();
            if (!topics.equals(Set.of(TOPIC))) {
                throw new AssertionError(topics);
            }

            List<Callable<?>> calls = List.of(
                () -> admin.createTopics(List.of(new NewTopic("shop.new", 1, (short) 1))).all().get(),
                () -> admin.deleteTopics(List.of(TOPIC)).all().get(),
                () -> admin.createPartitions(Map.of(TOPIC, NewPartitions.increaseTo(2))).all().get(),
                () -> admin.describeConfigs(List.of(resource)).all().get(),
                () -> admin.incrementalAlterConfigs(Map.of(resource, List.of(edit))).all().get(),
                () -> admin.deleteConsumerGroups(List.of("billing-eu")).all().get(),
                () -> admin.describeAcls(org.apache.kafka.common.acl.AclBindingFilter.ANY).values().get());
            for (Callable<?> call : calls) {
                refused(AuthorizationException.class, call);
            }
        }
    }

    static void refused(Class<?> expected, Callable<?> call) throws Exception {
        try {
            call.call();
        } catch (Exception error) {
            for (Throwable cause = error; cause != null; cause = cause.getCause()) {
                if (expected.isInstance(cause)) {
                    return;
                }
            }
            throw error;
        }
        throw new AssertionError("a call has succeeded without " + expected.getSimpleName());
    }
}
