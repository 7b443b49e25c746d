import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Kafka's side of read-figures, on a topic with eight partitions. Both commands print their number of records.
 *
 * <pre>
 * Backlog BOOTSTRAP fill COUNT            creates the topic and sends records of 1 KiB
 * Backlog BOOTSTRAP read BYTES SECONDS    reads the topic repeatedly, with at most BYTES in a response
 * </pre>
 */
public final class Backlog {
    private static final String TOPIC = "backlog";
    private static final int PARTITIONS = 8;

    public static void main(String[] args) throws Exception {
        int number = Integer.parseInt(args[2]);
        System.out.println(args[1].equals("fill") ? fill(args[0], number) : read(args[0], number, Integer.parseInt(args[3])));
    }

    private static long fill(String servers, int count) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", servers);
        try (Admin admin = Admin.create(settings)) {
            admin.createTopics(List.of(new NewTopic(TOPIC, PARTITIONS, (short) 1))).all().get();
        }
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            byte[] body = new byte[1024];
            for (int i = 0; i < count; i++) {
                var sent = producer.send(new ProducerRecord<>(TOPIC, i % PARTITIONS, null, body));
                // The first records wait until their partitions have leaders, and the last ones report a failure.
                if (i < PARTITIONS || i >= count - PARTITIONS) sent.get();
            }
        }
        return count;
    }

    private static long read(String servers, int bytes, int seconds) {
        Map<String, Object> settings = Map.of("bootstrap.servers", servers, "fetch.max.bytes", bytes, "fetch.max.wait.ms", 10);
        var partitions = IntStream.range(0, PARTITIONS).mapToObj(i -> new TopicPartition(TOPIC, i)).toList();
        try (var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.assign(partitions);
            long stored = consumer.endOffsets(partitions).values().stream().mapToLong(Long::longValue).sum();
            long records = 0, passEnd = 0, deadline = System.nanoTime() + seconds * 1_000_000_000L;
            while (System.nanoTime() < deadline) {
                if (records >= passEnd) {
                    partitions.forEach(partition -> consumer.seek(partition, 0));
                    passEnd = records + stored;
                }
                records += consumer.poll(Duration.ofSeconds(1)).count();
            }
            return records;
        }
    }
}
