import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Gives the same work to several servers in turn, and prints the medians with their ratios to the first server.
 *
 * <p>Arguments: the numbers of records, of rounds that warm up and of measured rounds, and
 * NAME,ADDRESS,PID… for each server.
 * docs/internals/measurements.md describes the variables FERROMQ_KAFKA_ROWS, FERROMQ_SAMPLES and FERROMQ_PROFILES.
 */
public class Figures {
    static final int PARTITIONS = 4;
    static final Map<String, Map<Server, List<Double>>> SAMPLES = new LinkedHashMap<>();
    static final String QUEUE = "queue";
    static final Map<Server, List<ShareGroup>> SHARE_GROUPS = new HashMap<>();
    static final Map<Server, Services> SERVICES = new HashMap<>();

    interface Work {
        void run(Server server) throws Exception;
    }

    record Server(String name, String address, List<String> processes) {
        static Server parse(String argument) {
            var words = List.of(argument.split(","));
            return new Server(words.get(0), words.get(1), words.subList(2, words.size()));
        }

        double cpuMicros() throws IOException {
            double ticks = 0;
            for (var process : processes) {
                var fields = Files.readString(Path.of("/proc", process, "stat")).split("\\) ")[1].split(" ");
                ticks += Long.parseLong(fields[11]) + Long.parseLong(fields[12]);
            }
            return ticks * 10_000;
        }

        double anonymousMib() throws IOException {
            double kib = 0;
            for (var process : processes) {
                var status = Files.readString(Path.of("/proc", process, "status"));
                kib += Long.parseLong(status.split("RssAnon:\\s*")[1].split(" ")[0]);
            }
            return kib / 1024;
        }

        KafkaProducer<byte[], byte[]> producer(Map<String, Object> settings) {
            var all = new HashMap<>(settings);
            all.put("bootstrap.servers", address);
            return new KafkaProducer<>(all, new ByteArraySerializer(), new ByteArraySerializer());
        }

        KafkaConsumer<byte[], byte[]> consumer(String topic) {
            Map<String, Object> settings = Map.of("bootstrap.servers", address, "auto.offset.reset", "earliest");
            var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
            consumer.assign(IntStream.range(0, PARTITIONS).mapToObj(it -> new TopicPartition(topic, it)).toList());
            consumer.assignment().forEach(consumer::position);
            return consumer;
        }

        /** Returns when the first partitions have a leader that answers. */
        void create(String topic, int partitions) throws Exception {
            try (var admin = Admin.create(Map.<String, Object>of("bootstrap.servers", address))) {
                admin.createTopics(List.of(new NewTopic(topic, partitions, (short) 1))).all().get();
            }
            consumer(topic).close();
        }

        void report(String row, double value) {
            SAMPLES.computeIfAbsent(row, it -> new HashMap<>()).computeIfAbsent(this, it -> new ArrayList<>()).add(value);
        }
    }

    /** Measures from its creation. It samples the memory while the records are counted. */
    static class Meter {
        final Server server;
        final long started = System.nanoTime();
        final double cpuBefore;
        double peakMib;
        int records;

        Meter(Server server) throws IOException {
            this.server = server;
            cpuBefore = server.cpuMicros();
        }

        void count() throws IOException {
            if (records++ % 10_000 == 0) peakMib = Math.max(peakMib, server.anonymousMib());
        }

        void report(String row) throws IOException {
            server.report(row + ": records/s", records * 1e9 / (System.nanoTime() - started));
            server.report(row + ": server CPU, us/record", (server.cpuMicros() - cpuBefore) / records);
            server.report(row + ": anonymous MiB", peakMib);
        }
    }

    /** Its members stay for all rounds, because Kafka needs seconds to assign their partitions. */
    static class ShareGroup {
        final Server server;
        final List<KafkaShareConsumer<byte[], byte[]>> members = new ArrayList<>();

        ShareGroup(Server server, int size) throws Exception {
            this.server = server;
            var name = "share" + size;
            var group = new ConfigResource(ConfigResource.Type.GROUP, name);
            var start = new ConfigEntry("share.auto.offset.reset", "earliest");
            try (var admin = Admin.create(Map.<String, Object>of("bootstrap.servers", server.address))) {
                var edits = List.of(new AlterConfigOp(start, AlterConfigOp.OpType.SET));
                admin.incrementalAlterConfigs(Map.of(group, edits)).all().get();
            }

            Map<String, Object> settings = Map.of("bootstrap.servers", server.address, "group.id", name);
            var bytes = new ByteArrayDeserializer();
            while (members.size() < size) {
                var member = new KafkaShareConsumer<>(settings, bytes, bytes);
                member.subscribe(List.of(QUEUE));
                members.add(member);
            }
        }

        /** Measures until the server has confirmed the last acknowledgement. */
        void drain(int count) throws Exception {
            var received = new AtomicInteger();
            var tasks = new ArrayList<Callable<Void>>();
            for (var member : members) tasks.add(() -> accept(member, received, count));

            var meter = new Meter(server);
            runAll(tasks);
            meter.records = received.get();
            meter.peakMib = server.anonymousMib();
            meter.report("share group of " + members.size());
            if (meter.records != count) throw new AssertionError(server + " delivered " + meter.records + " records");
        }

        /** Each poll accepts the records of the previous one. Only first deliveries count. */
        static Void accept(KafkaShareConsumer<byte[], byte[]> member, AtomicInteger received, int count) {
            long deadline = System.nanoTime() + Duration.ofMinutes(2).toNanos();
            while (received.get() < count) {
                if (System.nanoTime() > deadline) throw new AssertionError("only " + received + " records have arrived");
                int first = 0;
                for (var record : member.poll(Duration.ofMillis(10))) {
                    if (record.deliveryCount().get() == 1) first++;
                }
                received.addAndGet(first);
            }

            for (var failure : member.commitSync().values()) {
                if (failure.isPresent()) throw failure.get();
            }
            return null;
        }
    }

    /** Producers that send records with random keys at once, as request handlers do. They stay for all rounds. */
    static class Services {
        static final int PRODUCERS = 50, TOPICS = 10, TOPIC_PARTITIONS = 100, HANDLERS = 20;
        final Server server;
        final List<KafkaProducer<byte[], byte[]>> producers = new ArrayList<>();

        Services(Server server) throws Exception {
            this.server = server;
            for (int topic = 0; topic < TOPICS; topic++) server.create("service" + topic, TOPIC_PARTITIONS);
            while (producers.size() < PRODUCERS) producers.add(server.producer(Map.of("linger.ms", 0)));
        }

        void run(int count) throws Exception {
            var values = values(1024);
            var stored = new AtomicInteger();
            var tasks = new ArrayList<Callable<Void>>();
            for (var producer : producers) tasks.add(() -> send(producer, values, count / PRODUCERS, stored));

            var meter = new Meter(server);
            runAll(tasks);
            meter.records = stored.get();
            meter.peakMib = server.anonymousMib();
            meter.report("50 producers");
            if (meter.records != count / PRODUCERS * PRODUCERS) throw new AssertionError(server + " stored " + stored + " of " + count);
        }

        /** Each handler of a service waits for the acknowledgement of its record. */
        static Void send(KafkaProducer<byte[], byte[]> producer, byte[][] values, int count, AtomicInteger stored)
                throws InterruptedException {
            var random = new Random();
            var handlers = new Semaphore(HANDLERS);
            for (int number = 0; number < count; number++) {
                var key = ("customer-" + random.nextInt(1_000_000)).getBytes();
                var record = new ProducerRecord<>("service" + random.nextInt(TOPICS), key, values[number % values.length]);
                handlers.acquire();
                producer.send(record, (place, error) -> {
                    stored.addAndGet(error == null ? 1 : 0);
                    handlers.release();
                });
            }
            handlers.acquire(HANDLERS);
            return null;
        }
    }

    public static void main(String[] arguments) throws Exception {
        int count = Integer.parseInt(arguments[0]);
        int warmUps = Integer.parseInt(arguments[1]), rounds = Integer.parseInt(arguments[2]);
        var servers = Arrays.stream(arguments).skip(3).map(Server::parse).toList();
        var turns = new ArrayList<>(servers);
        for (int round = 0; round < warmUps + rounds; round++) {
            for (var work : works(count).values()) {
                for (var server : turns) work.run(server);
            }
            Collections.rotate(turns, 1);
            // The first rounds warm up the compilers of the client and of Kafka.
            if (round < warmUps) SAMPLES.clear();
        }
        SAMPLES.forEach((row, samples) -> {
            System.out.printf("%-42s", row);
            for (var server : servers) {
                double own = median(samples.get(server)), first = median(samples.get(servers.get(0)));
                System.out.printf(" | %s %9.1f (%.2fx)", server.name, own, own / first);
            }
            System.out.println();
        });
        var samplesFile = System.getenv("FERROMQ_SAMPLES");
        if (samplesFile != null) writeSamples(Path.of(samplesFile));
        var profiles = System.getenv("FERROMQ_PROFILES");
        if (profiles == null) return;
        for (var work : works(count).entrySet()) {
            for (var server : servers) {
                profile(work.getValue(), server, Path.of(profiles, work.getKey() + "-" + server.name + ".data"));
            }
        }
    }

    /** Writes a line with three tab-separated fields for each value. `tools/figures` reads them. */
    static void writeSamples(Path file) throws IOException {
        var lines = new ArrayList<String>();
        SAMPLES.forEach((row, samples) -> samples.forEach((server, values) -> {
            for (var value : values) lines.add(row + "\t" + server.name + "\t" + value);
        }));
        Files.write(file, lines);
    }

    /** The selected rows of one round, with new topics. */
    static Map<String, Work> works(int count) {
        var run = "-" + System.nanoTime();
        var all = new LinkedHashMap<String, Work>();
        all.put("large", it -> produce(it, "produce 1 KiB", "large" + run, count, 1024, Map.of()));
        all.put("read", it -> read(it, "large" + run, count));
        all.put("small", it -> produce(it, "produce 100 bytes", "small" + run, 2 * count, 100, Map.of()));
        all.put("lz4", it -> produce(it, "produce LZ4", "lz4" + run, count / 2, 1024, Map.of("compression.type", "lz4")));
        all.put("atomic", it -> produce(it, "transactions", "atomic" + run, count / 2, 1024, Map.of("transactional.id", "t")));
        all.put("services", it -> services(it, count / 2));
        all.put("latency", it -> latency(it, "single" + run, count / 100));
        all.put("share", it -> share(it, count));
        var names = System.getenv("FERROMQ_KAFKA_ROWS");
        if (names == null) return all;
        var wanted = List.of(names.replace("read", "large,read").split(","));
        if (!all.keySet().containsAll(wanted)) throw new AssertionError("FERROMQ_KAFKA_ROWS may only have " + all.keySet());
        all.keySet().retainAll(wanted);
        return all;
    }

    /** `perf` records the whole machine while `cat` runs, so the echo of a byte shows that it has begun. */
    static void profile(Work work, Server server, Path file) throws Exception {
        var perf = new ProcessBuilder("perf", "record", "--quiet", "--all-cpus", "--output=" + file, "cat").start();
        try (var input = perf.getOutputStream()) {
            input.write(0);
            input.flush();
            if (perf.getInputStream().read() == 0) work.run(server);
        }
        if (perf.waitFor() != 0) throw new AssertionError("perf: " + new String(perf.getErrorStream().readAllBytes()));
    }

    static void produce(Server server, String row, String topic, int count, int bytes, Map<String, Object> settings)
            throws Exception {
        server.create(topic, PARTITIONS);
        var values = values(bytes);
        var stored = new AtomicInteger();
        var isAtomic = settings.containsKey("transactional.id");
        try (var producer = server.producer(settings)) {
            producer.partitionsFor(topic);
            if (isAtomic) producer.initTransactions();
            var meter = new Meter(server);
            while (meter.records < count) {
                if (isAtomic) producer.beginTransaction();
                for (long end = System.nanoTime() + 100_000_000; meter.records < count && System.nanoTime() < end; ) {
                    var record = new ProducerRecord<byte[], byte[]>(topic, values[meter.records % values.length]);
                    producer.send(record, (place, error) -> stored.addAndGet(error == null ? 1 : 0));
                    meter.count();
                }
                if (isAtomic) producer.commitTransaction();
            }
            producer.flush();
            meter.report(row);
        }
        if (stored.get() != count) throw new AssertionError(server + " stored " + stored + " of " + count);
    }

    static void read(Server server, String topic, int count) throws Exception {
        try (var consumer = server.consumer(topic)) {
            var meter = new Meter(server);
            while (meter.records < count) {
                for (int left = poll(consumer); left > 0; left--) meter.count();
            }
            meter.report("read a backlog");
            if (meter.records != count) throw new AssertionError(server + " returned " + meter.records + " records");
        }
    }

    /** Adds a backlog to one topic, which a group of one member and a group of four then consume. */
    static void share(Server server, int count) throws Exception {
        if (!SHARE_GROUPS.containsKey(server)) {
            server.create(QUEUE, PARTITIONS);
            SHARE_GROUPS.put(server, List.of(new ShareGroup(server, 1), new ShareGroup(server, 4)));
        }

        var values = values(1024);
        try (var producer = server.producer(Map.of())) {
            for (int number = 0; number < count; number++) {
                producer.send(new ProducerRecord<>(QUEUE, number % PARTITIONS, null, values[number % values.length]));
            }
        }
        for (var group : SHARE_GROUPS.get(server)) group.drain(count);
    }

    static void services(Server server, int count) throws Exception {
        if (!SERVICES.containsKey(server)) SERVICES.put(server, new Services(server));
        SERVICES.get(server).run(count);
    }

    /** With the default `linger.ms` of 5, the client's wait would hide the server. */
    static void latency(Server server, String topic, int count) throws Exception {
        server.create(topic, PARTITIONS);
        List<Double> acknowledged = new ArrayList<>(), consumed = new ArrayList<>();
        var record = new ProducerRecord<byte[], byte[]>(topic, values(1024)[0]);
        try (var producer = server.producer(Map.of("linger.ms", 0)); var consumer = server.consumer(topic)) {
            for (int number = 0; number < count; number++) {
                long started = System.nanoTime();
                var sent = producer.send(record);
                poll(consumer);
                consumed.add((System.nanoTime() - started) / 1e3);
                sent.get();
            }
            for (int number = 0; number < count; number++) {
                long started = System.nanoTime();
                producer.send(record).get();
                acknowledged.add((System.nanoTime() - started) / 1e3);
            }
        }
        server.report("one record in flight: us", median(acknowledged));
        server.report("publish to consume: us", median(consumed));
    }

    static void runAll(List<Callable<Void>> tasks) throws Exception {
        var threads = Executors.newCachedThreadPool();
        try {
            for (var task : threads.invokeAll(tasks)) task.get();
        } finally {
            threads.shutdown();
        }
    }

    static int poll(KafkaConsumer<byte[], byte[]> consumer) {
        int count = consumer.poll(Duration.ofMinutes(1)).count();
        if (count == 0) throw new AssertionError("no record has arrived for a minute");
        return count;
    }

    /** Different texts with repeated names and random numbers, so that they can be compressed. */
    static byte[][] values(int bytes) {
        var random = new Random(1);
        var values = new byte[1000][];
        Arrays.setAll(values, index -> {
            var text = new StringBuilder();
            while (text.length() < bytes) text.append("{\"item\":").append(random.nextInt()).append(",\"state\":\"paid\"}");
            return text.substring(0, bytes).getBytes();
        });
        return values;
    }

    static double median(List<Double> values) {
        return values.stream().sorted().toList().get(values.size() / 2);
    }
}
