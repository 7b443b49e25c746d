import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.serialization.*;

/** Runs the steps of README.md with Kafka's Java client. */
class WithJava {
    @SuppressWarnings("removal")
    public static void main(String[] arguments) throws Exception {
        String server = arguments[0], topic = arguments[1], automatic = topic + ".new";
        int number = 0;
        for (String codec : List.of("none", "gzip", "snappy", "lz4", "zstd")) {
            try (var producer = producer(server, "compression.type", codec)) {
                for (int end = number + 100; number < end; number++) {
                    producer.send(new ProducerRecord<>(topic, number % 4, "key", "" + number));
                }
                producer.send(new ProducerRecord<>(automatic, codec)).get();
            }
        }
        Map<String, Object> settings = Map.of("bootstrap.servers", server, "group.id", topic, "auto.offset.reset", "earliest");
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (number > 0) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    expect(record.value(), "" + (4 * record.offset() + record.partition()));
                    number--;
                }
            }
        }
        try (var admin = Admin.create(Map.<String, Object>of("bootstrap.servers", server))) {
            var offsets = admin.listConsumerGroupOffsets(topic).partitionsToOffsetAndMetadata().get();
            expect(offsets.values().stream().map(it -> it.offset()).toList(), List.of(125L, 125L, 125L, 125L));
            var first = new TopicPartition(automatic, 0);
            expect(admin.deleteRecords(Map.of(first, RecordsToDelete.beforeOffset(2))).lowWatermarks().get(first).get().lowWatermark(), 2L);
            Uuid id = admin.describeTopics(List.of(automatic)).allTopicNames().get().get(automatic).topicId();
            expect(admin.describeTopics(TopicCollection.ofTopicIds(List.of(id))).allTopicIds().get().get(id).name(), automatic);
            admin.deleteTopics(List.of(automatic)).all().get();
            while (admin.listTopics().names().get().contains(automatic)) Thread.sleep(100);
        }
        try (var producer = producer(server, "transactional.id", topic)) {
            producer.initTransactions();
            for (String outcome : List.of("aborted", "committed")) {
                producer.beginTransaction();
                producer.send(new ProducerRecord<>(topic, 0, "key", outcome)).get();
                var offsets = Map.of(new TopicPartition(topic, 0), new OffsetAndMetadata(7));
                producer.sendOffsetsToTransaction(offsets, new ConsumerGroupMetadata(topic + "-" + outcome));
                if (outcome.equals("aborted")) producer.abortTransaction();
                else producer.commitTransaction();
            }
        }
        System.out.println("ok");
    }

    static Producer<String, String> producer(String server, String key, String value) {
        return new KafkaProducer<>(Map.of("bootstrap.servers", server, key, value), new StringSerializer(), new StringSerializer());
    }

    static void expect(Object actual, Object expected) {
        if (!actual.equals(expected)) throw new AssertionError(actual + " instead of " + expected);
    }
}
