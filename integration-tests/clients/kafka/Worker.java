import com.fasterxml.jackson.annotation.JsonIgnoreProperties;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.UncheckedIOException;
import java.time.Duration;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serde;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.KeyValue;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.JoinWindows;
import org.apache.kafka.streams.kstream.KStream;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.kstream.StreamJoined;
import org.apache.kafka.streams.kstream.Suppressed;
import org.apache.kafka.streams.kstream.TimeWindows;
import org.apache.kafka.streams.processor.api.ContextualProcessor;
import org.apache.kafka.streams.processor.api.Record;
import org.apache.kafka.streams.state.KeyValueStore;
import org.apache.kafka.streams.state.Stores;

/**
 * Runs one job of flow-figures on Kafka Streams: Worker BOOTSTRAP FOLDER JOB. The job reads JOB-in and writes JOB-out.
 * Standard input has one command in each line (pause, resume or tasks), and each gets the number of tasks as its answer.
 */
public final class Worker {
    private static final ObjectMapper JSON = new ObjectMapper();
    private static final Produced<String, byte[]> RESULTS = Produced.with(Serdes.String(), Serdes.ByteArray());

    @JsonIgnoreProperties(ignoreUnknown = true)
    record Customer(long id, String country) {}

    @JsonIgnoreProperties(ignoreUnknown = true)
    record Order(long orderId, String status, Customer customer, long total, String currency, long at) {}

    public static void main(String[] args) throws IOException {
        String job = args[2];
        Properties settings = new Properties();
        settings.putAll(Map.of("bootstrap.servers", args[0], "state.dir", args[1], "application.id", job,
            "processing.guarantee", "exactly_once_v2"));
        StreamsBuilder builder = new StreamsBuilder();
        switch (job) {
            case "project" -> project(builder);
            case "window" -> window(builder);
            case "join" -> join(builder);
            case "state" -> {
                state(builder);
                // The lowest value that a broker accepts by default. The client's default is 45 s.
                settings.putAll(Map.of("session.timeout.ms", "6000", "heartbeat.interval.ms", "1000"));
            }
            default -> throw new IllegalArgumentException("unknown job " + job);
        }
        KafkaStreams streams = new KafkaStreams(builder.build(), settings);
        streams.start();
        BufferedReader commands = new BufferedReader(new InputStreamReader(System.in));
        for (String command; (command = commands.readLine()) != null; ) {
            if (command.equals("pause")) streams.pause();
            if (command.equals("resume")) streams.resume();
            int tasks = streams.metadataForLocalThreads().stream().mapToInt(it -> it.activeTasks().size()).sum();
            System.out.println(streams.state() == KafkaStreams.State.RUNNING ? tasks : 0);
        }
        System.exit(0);
    }

    private static void project(StreamsBuilder builder) {
        builder.stream("project-in", Consumed.with(Serdes.String(), orders()))
            .filter((key, order) -> order.status().equals("paid"))
            .mapValues(order -> write(Map.of("id", order.orderId(), "customer", order.customer().id(),
                "country", order.customer().country(), "total", order.total(), "currency", order.currency(), "at", order.at())))
            .to("project-out", RESULTS);
    }

    /** The input is already partitioned by its key, so this job needs no repartition topic. */
    private static void window(StreamsBuilder builder) {
        Duration size = Duration.ofSeconds(10);
        builder.stream("window-in", Consumed.with(Serdes.String(), orders())
                .withTimestampExtractor((record, previous) -> ((Order) record.value()).at()))
            .groupByKey()
            .windowedBy(TimeWindows.ofSizeWithNoGrace(size))
            .aggregate(() -> 0L, (key, order, sum) -> sum + order.total(),
                Materialized.<String, Long>as(Stores.inMemoryWindowStore("sums", size.multipliedBy(2), size, false))
                    .withKeySerde(Serdes.String()).withValueSerde(Serdes.Long()))
            .suppress(Suppressed.untilWindowCloses(Suppressed.BufferConfig.unbounded()))
            .toStream()
            .map((window, sum) -> KeyValue.pair(window.key(), write(Map.of("key", Long.parseLong(window.key()),
                "start", window.window().startTime().toString(), "sum", sum))))
            .to("window-out", RESULTS);
    }

    /** Pairs each unpaid order with the same customer's paid orders of the next second. */
    private static void join(StreamsBuilder builder) {
        Duration span = Duration.ofSeconds(1);
        KStream<String, Order> all = builder.stream("join-in", Consumed.with(Serdes.String(), orders())
            .withTimestampExtractor((record, previous) -> ((Order) record.value()).at()));
        all.filter((key, order) -> order.status().equals("created"))
            .join(all.filter((key, order) -> !order.status().equals("created")),
                (left, right) -> write(Map.of("id", right.orderId(), "previous", left.orderId())),
                JoinWindows.ofTimeDifferenceWithNoGrace(span).before(Duration.ZERO),
                StreamJoined.with(Serdes.String(), orders(), orders())
                    .withThisStoreSupplier(Stores.inMemoryWindowStore("left", span, span, true))
                    .withOtherStoreSupplier(Stores.inMemoryWindowStore("right", span, span, true)))
            .to("join-out", RESULTS);
    }

    /** Keeps each customer's last order, and reports the order that a new one replaces. */
    private static void state(StreamsBuilder builder) {
        builder.addStateStore(
            Stores.keyValueStoreBuilder(Stores.inMemoryKeyValueStore("last"), Serdes.String(), Serdes.ByteArray()));
        builder.stream("state-in", Consumed.with(Serdes.String(), Serdes.ByteArray()))
            .process(() -> new ContextualProcessor<String, byte[], String, byte[]>() {
                @Override
                public void process(Record<String, byte[]> record) {
                    KeyValueStore<String, byte[]> store = context().getStateStore("last");
                    byte[] before = store.get(record.key());
                    store.put(record.key(), record.value());
                    long previous = before == null ? -1 : read(before).orderId();
                    context().forward(record.withValue(write(Map.of("id", read(record.value()).orderId(), "previous", previous))));
                }
            }, "last")
            .to("state-out", RESULTS);
    }

    private static Serde<Order> orders() {
        return Serdes.serdeFrom((topic, order) -> write(order), (topic, bytes) -> read(bytes));
    }

    private static Order read(byte[] bytes) {
        try {
            return JSON.readValue(bytes, Order.class);
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    private static byte[] write(Object value) {
        try {
            return JSON.writeValueAsBytes(value);
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
