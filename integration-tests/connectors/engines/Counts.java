import java.time.Duration;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.KGroupedStream;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.TimeWindows;

/** Counts the values of `orders` with Kafka Streams, in total and in windows: Counts SETTING=VALUE... */
class Counts {
    public static void main(String[] arguments) {
        Properties settings = new Properties();
        // Without a cache, every record has a result.
        settings.putAll(Map.of("application.id", "app", "group.protocol", "classic", "group.instance.id", "only",
            "statestore.cache.max.bytes", "0", "windowstore.changelog.additional.retention.ms", "0",
            "default.key.serde", Serdes.StringSerde.class, "default.value.serde", Serdes.StringSerde.class));
        for (String argument : arguments) settings.put(argument.split("=")[0], argument.split("=")[1]);
        StreamsBuilder builder = new StreamsBuilder();
        KGroupedStream<String, String> values = builder.<String, String>stream("orders").groupBy((key, value) -> value, Grouped.as("values"));
        values.count(Materialized.as("total")).toStream().mapValues(count -> count.toString()).to("spending");
        values.windowedBy(TimeWindows.ofSizeWithNoGrace(Duration.ofMillis(100))).count(Materialized.as("short"));
        values.windowedBy(TimeWindows.ofSizeWithNoGrace(Duration.ofDays(7))).count(Materialized.as("long"));
        KafkaStreams streams = new KafkaStreams(builder.build(), settings);
        streams.setStateListener((state, before) -> {
            System.out.println("state " + state);
            if (state == KafkaStreams.State.ERROR) Runtime.getRuntime().halt(1);
        });
        Runtime.getRuntime().addShutdownHook(new Thread(streams::close));
        streams.start();
    }
}
