import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.*;
import org.apache.kafka.common.serialization.*;

/** Makes the calls of Kafbat UI, which uses the Java client 3.9, and accepts only errors that it accepts. Argument: SERVER. */
class WithKafbat {
    static final String NAME = "kafbat.ui";
    static final TopicPartition FIRST = new TopicPartition(NAME, 0);
    static final ConfigResource TOPIC = new ConfigResource(ConfigResource.Type.TOPIC, NAME);
    static Admin admin;

    public static void main(String[] arguments) throws Exception {
        Map<String, Object> server = Map.of("bootstrap.servers", arguments[0]);
        admin = Admin.create(server);
        refresh();
        editTopic();
        try (var producer = new KafkaProducer<>(server, new StringSerializer(), new StringSerializer())) {
            for (int number = 0; number < 3; number++) producer.send(new ProducerRecord<>(NAME, 0, 1000L * number, "k", "" + number)).get();
        }
        expect(admin.describeProducers(List.of(FIRST)).all().get().keySet(), Set.of(FIRST));
        var settings = new HashMap<>(server);
        settings.putAll(Map.of("group.id", NAME, "auto.offset.reset", "earliest"));
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(NAME));
            await(() -> !consumer.poll(Duration.ofSeconds(1)).isEmpty());
            consumer.commitSync();
            expect(consumer.offsetsForTimes(Map.of(FIRST, 1500L)).get(FIRST).offset(), 2L);
            expect(refresh().get(NAME).members().iterator().next().assignment().topicPartitions().size(), 2);
            expect(failure(admin.deleteConsumerGroups(List.of(NAME)).all()), GroupNotEmptyException.class);
            expect(failure(admin.deleteConsumerGroupOffsets(NAME, Set.of(FIRST)).all()), GroupSubscribedToTopicException.class);
        }
        editGroup();
        admin.deleteRecords(Map.of(FIRST, RecordsToDelete.beforeOffset(offset(FIRST, OffsetSpec.latest())))).all().get();
        expect(offset(FIRST, OffsetSpec.earliest()), 3L);
        admin.deleteTopics(List.of(NAME)).all().get();
        admin.close();
        System.out.println("ok");
    }

    /** The periodic calls. If one of them fails, the whole cluster is shown as offline. */
    static Map<String, ConsumerGroupDescription> refresh() throws Exception {
        int controller = admin.describeCluster().controller().get().id();
        var node = new ConfigResource(ConfigResource.Type.BROKER, "" + controller);
        expect(admin.describeConfigs(List.of(node)).all().get().get(node).get("delete.topic.enable").value(), "true");
        admin.describeFeatures().featureMetadata().get();
        optional(admin.describeAcls(AclBindingFilter.ANY).values(), SecurityDisabledException.class);
        expect(admin.describeLogDirs(List.of(controller)).allDescriptions().get().keySet(), Set.of(controller));
        optional(admin.describeMetadataQuorum().quorumInfo(), ClusterAuthorizationException.class);
        var topics = admin.listTopics(new ListTopicsOptions().listInternal(true)).names().get();
        var resources = topics.stream().map(it -> new ConfigResource(ConfigResource.Type.TOPIC, it)).toList();
        admin.describeConfigs(resources, new DescribeConfigsOptions().includeSynonyms(true)).all().get();
        for (OffsetSpec end : List.of(OffsetSpec.earliest(), OffsetSpec.latest())) {
            Map<TopicPartition, OffsetSpec> wanted = new HashMap<>();
            for (var topic : admin.describeTopics(topics).allTopicNames().get().values()) {
                topic.partitions().forEach(it -> wanted.put(new TopicPartition(topic.name(), it.partition()), end));
            }
            expect(admin.listOffsets(wanted).all().get().keySet(), wanted.keySet());
        }
        Map<String, ListConsumerGroupOffsetsSpec> groups = new HashMap<>();
        admin.listConsumerGroups().all().get().forEach(it -> groups.put(it.groupId(), new ListConsumerGroupOffsetsSpec()));
        expect(admin.listConsumerGroupOffsets(groups).all().get().keySet(), groups.keySet());
        return admin.describeConsumerGroups(groups.keySet()).all().get();
    }

    /** The server reports no version, so a change replaces all settings. */
    @SuppressWarnings("deprecation")
    static void editTopic() throws Exception {
        var form = Map.of("cleanup.policy", "delete", "retention.ms", "86400000", "retention.bytes", "-1", "min.insync.replicas", "1");
        admin.createTopics(List.of(new NewTopic(NAME, Optional.of(1), Optional.empty()).configs(form))).all().get();
        await(() -> admin.listTopics().names().get().contains(NAME));
        admin.alterConfigs(Map.of(TOPIC, new Config(List.of(new ConfigEntry("retention.ms", "-1"))))).all().get();
        admin.createPartitions(Map.of(NAME, NewPartitions.increaseTo(2))).all().get();
        await(() -> admin.describeTopics(List.of(NAME)).allTopicNames().get().get(NAME).partitions().size() == 2);
        Config config = admin.describeConfigs(List.of(TOPIC)).all().get().get(TOPIC);
        expect(List.of(config.get("retention.ms").value(), config.get("retention.bytes").isDefault()), List.of("-1", true));
        // The buttons that copy and recreate a topic send back every setting.
        Map<String, String> all = new HashMap<>();
        config.entries().stream().filter(it -> it.value() != null).forEach(it -> all.put(it.name(), it.value()));
        admin.createTopics(List.of(new NewTopic(NAME + ".copy", 2, (short) 1).configs(all))).all().get();
    }

    static void editGroup() throws Exception {
        await(() -> refresh().get(NAME).state() == ConsumerGroupState.EMPTY);
        admin.alterConsumerGroupOffsets(NAME, Map.of(FIRST, new OffsetAndMetadata(offset(FIRST, OffsetSpec.forTimestamp(1000))))).all().get();
        expect(admin.listConsumerGroupOffsets(NAME).partitionsToOffsetAndMetadata().get().get(FIRST).offset(), 1L);
        admin.deleteConsumerGroupOffsets(NAME, Set.of(FIRST)).all().get();
        expect(admin.listConsumerGroupOffsets(NAME).partitionsToOffsetAndMetadata().get().get(FIRST), null);
        admin.deleteConsumerGroups(List.of(NAME)).all().get();
        expect(refresh().get(NAME), null);
        expect(failure(admin.deleteConsumerGroups(List.of(NAME)).all()), GroupIdNotFoundException.class);
    }

    static long offset(TopicPartition partition, OffsetSpec wanted) throws Exception {
        return admin.listOffsets(Map.of(partition, wanted)).partitionResult(partition).get().offset();
    }

    static void optional(Future<?> call, Class<?> accepted) throws Exception {
        Class<?> failure = failure(call);
        if (failure != null && failure != accepted) expect(failure, UnsupportedVersionException.class);
    }

    static Class<?> failure(Future<?> call) throws Exception {
        try {
            call.get();
            return null;
        } catch (ExecutionException error) {
            return error.getCause().getClass();
        }
    }

    static void await(Callable<Boolean> condition) throws Exception {
        while (!condition.call()) Thread.sleep(100);
    }

    static void expect(Object actual, Object expected) {
        if (!Objects.equals(actual, expected)) throw new AssertionError(actual + " instead of " + expected);
    }
}
