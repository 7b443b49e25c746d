import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.KGroupedStream;
import org.apache.kafka.streams.kstream.TimeWindows;

/**
 * Counts the words of the topic `spread` with Kafka Streams: WithStreams BOOTSTRAP. The second run has no local state, so
 * it needs the changelogs and the committed offsets of the first.
 */
public final class WithStreams {
    public static void main(String[] args) throws Exception {
        for (long run = 1; run <= 2; run++) {
            try (var producer = new KafkaProducer<>(Map.of("bootstrap.servers", args[0]), new StringSerializer(), new StringSerializer())) {
                for (int line = 0; line < 50; line++) {
                    producer.send(new ProducerRecord<>("spread", null, 1000L, "line " + line, "a b a"));
                }
            }
            count(args[0], run, Map.of("a", 100 * run, "b", 50 * run, "window a", 100 * run, "window b", 50 * run));
        }
        System.out.println("ok");
    }

    private static void count(String bootstrap, long run, Map<String, Long> expected) throws Exception {
        Properties settings = new Properties();
        settings.putAll(Map.of("bootstrap.servers", bootstrap, "application.id", "word.count", "group.protocol", "classic",
            "group.instance.id", "only", "num.stream.threads", "2", "commit.interval.ms", "500",
            "state.dir", System.getProperty("user.home") + "/state-" + run,
            "default.key.serde", Serdes.StringSerde.class, "default.value.serde", Serdes.StringSerde.class));
        Map<String, Long> counts = new ConcurrentHashMap<>();
        StreamsBuilder builder = new StreamsBuilder();
        KGroupedStream<String, String> words = builder.<String, String>stream("spread")
            .flatMapValues(line -> List.of(line.split(" "))).groupBy((key, word) -> word);
        words.count().toStream().foreach(counts::put);
        words.windowedBy(TimeWindows.ofSizeWithNoGrace(Duration.ofHours(1))).count().toStream()
            .foreach((window, count) -> counts.put("window " + window.key(), count));
        try (KafkaStreams streams = new KafkaStreams(builder.build(), settings)) {
            streams.start();
            for (int tenths = 0; tenths < 1200 && !counts.equals(expected); tenths++) Thread.sleep(100);
        }
        if (!counts.equals(expected)) throw new AssertionError(counts + " instead of " + expected);
    }
}
