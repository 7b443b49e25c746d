import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.serialization.*;

/** Uses Kafka's Java client against a server whose topic `spread` has four empty partitions. */
class WithJava {
    public static void main(String[] arguments) throws Exception {
        String server = arguments[0];
        int number = 0;
        for (String codec : List.of("none", "gzip", "snappy", "lz4", "zstd")) {
            try (var producer = producer(server, "compression.type", codec)) {
                for (int end = number + 100; number < end; number++) {
                    producer.send(new ProducerRecord<>("spread", number % 4, "key", "" + number));
                }
                producer.send(new ProducerRecord<>("automatic", codec)).get();
            }
        }
        Map<String, Object> settings = Map.of("bootstrap.servers", server, "group.id", "java", "auto.offset.reset", "earliest");
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of("spread"));
            while (number > 0) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    expect(record.value(), "" + (4 * record.offset() + record.partition()));
                    number--;
                }
            }
        }
        try (var admin = Admin.create(Map.<String, Object>of("bootstrap.servers", server))) {
            var offsets = admin.listConsumerGroupOffsets("java").partitionsToOffsetAndMetadata().get();
            expect(offsets.values().stream().map(it -> it.offset()).toList(), List.of(125L, 125L, 125L, 125L));
            var first = new TopicPartition("automatic", 0);
            expect(admin.deleteRecords(Map.of(first, RecordsToDelete.beforeOffset(2))).lowWatermarks().get(first).get().lowWatermark(), 2L);
            Uuid id = admin.describeTopics(List.of("automatic")).allTopicNames().get().get("automatic").topicId();
            expect(admin.describeTopics(TopicCollection.ofTopicIds(List.of(id))).allTopicIds().get().get(id).name(), "automatic");
            admin.deleteTopics(List.of("automatic")).all().get();
            expect(admin.listTopics().names().get(), Set.of("spread"));
        }
        try (var producer = producer(server, "transactional.id", "id")) {
            producer.initTransactions();
        } catch (KafkaException refusal) {
            System.out.println(refusal.toString().contains("remove `transactional.id`") ? "ok" : refusal);
        }
    }

    static Producer<String, String> producer(String server, String key, String value) {
        return new KafkaProducer<>(Map.of("bootstrap.servers", server, key, value), new StringSerializer(), new StringSerializer());
    }

    static void expect(Object actual, Object expected) {
        if (!actual.equals(expected)) throw new AssertionError(actual + " instead of " + expected);
    }
}
