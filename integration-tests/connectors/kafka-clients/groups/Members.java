import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.serialization.*;

/** Hosts consumers of Kafka's Java client. README.md describes the commands and the events. */
class Members {
    static final Duration POLL = Duration.ofMillis(500);
    static String server;

    public static void main(String[] arguments) throws Exception {
        server = arguments[0];
        var members = new HashMap<String, Member>();
        var input = new BufferedReader(new InputStreamReader(System.in));

        for (String line; (line = input.readLine()) != null; ) {
            var words = List.of(line.split(" "));
            switch (words.get(1)) {
                case "join" -> members.put(words.get(0), new GroupMember(words).start());
                case "share" -> members.put(words.get(0), new ShareMember(words).start());
                default -> members.get(words.get(0)).tell(words.subList(1, words.size()));
            }
        }
        Runtime.getRuntime().halt(0);
    }

    abstract static class Member {
        final String name;
        final String topics;
        final Map<String, String> options = new HashMap<>();
        final Map<String, Object> settings = new HashMap<>();

        Member(List<String> words) {
            name = words.get(0);
            topics = words.get(3);
            for (var option : words.subList(4, words.size())) {
                var parts = option.split("=");
                options.put(parts[0], parts[parts.length - 1]);
            }

            settings.put("bootstrap.servers", server);
            settings.put("group.id", words.get(2));
            settings.put("key.deserializer", StringDeserializer.class);
            settings.put("value.deserializer", StringDeserializer.class);
        }

        abstract void tell(List<String> command);

        abstract void run() throws Exception;

        Member start() {
            new Thread(() -> {
                try {
                    run();
                } catch (Throwable failure) {
                    failure.printStackTrace();
                    Runtime.getRuntime().halt(1);
                }
            }).start();
            return this;
        }

        void say(String event, List<String> words) {
            System.out.println(name + " " + event + " " + String.join(" ", words));
        }
    }

    static class GroupMember extends Member implements ConsumerRebalanceListener {
        final Semaphore mayContinue = new Semaphore(0);
        final String target = options.get("target");
        volatile boolean isLeaving;
        Consumer<String, String> consumer;
        Producer<String, String> producer;
        int transactions;

        GroupMember(List<String> words) {
            super(words);
            settings.put("group.protocol", "consumer");
            settings.put("group.remote.assignor", options.get("assignor"));
            settings.put("group.instance.id", options.get("instance"));
            settings.put("auto.offset.reset", "earliest");
            settings.put("isolation.level", "read_committed");
            settings.put("enable.auto.commit", target == null);
            if (options.containsKey("classic")) {
                var isEager = options.get("classic").equals("range");
                var assignor = isEager ? RangeAssignor.class : CooperativeStickyAssignor.class;
                settings.put("group.protocol", "classic");
                settings.put("partition.assignment.strategy", assignor.getName());
            }
            settings.values().removeIf(Objects::isNull);
        }

        void tell(List<String> command) {
            if (command.get(0).equals("continue")) mayContinue.release();
            else isLeaving = true;
        }

        void run() {
            if (target != null) {
                Map<String, Object> own = Map.of("bootstrap.servers", server, "transactional.id", name);
                producer = new KafkaProducer<>(own, new StringSerializer(), new StringSerializer());
                producer.initTransactions();
            }
            consumer = new KafkaConsumer<>(settings);
            if (topics.startsWith("^")) consumer.subscribe(new SubscriptionPattern(topics), this);
            else consumer.subscribe(List.of(topics.split(",")), this);

            while (!isLeaving) {
                var records = consumer.poll(POLL);
                if (target == null) {
                    for (var record : records) {
                        say("record", List.of(record.topic() + ":" + record.partition(), record.value()));
                    }
                } else if (!records.isEmpty() && !copy(records)) {
                    producer.abortTransaction();
                    for (var partition : records.partitions()) {
                        consumer.seek(partition, records.records(partition).get(0).offset());
                    }
                }
            }

            consumer.close();
            say("left", List.of());
        }

        /** Returns whether the transaction is committed. Every third one is to be aborted. */
        boolean copy(ConsumerRecords<String, String> records) {
            producer.beginTransaction();
            for (var record : records) {
                producer.send(new ProducerRecord<>(target, record.partition(), null, record.value()));
            }
            try {
                producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata());
            } catch (CommitFailedException staleEpoch) {
                return false;
            }

            producer.flush();
            if (++transactions % 3 == 0) return false;
            producer.commitTransaction();
            return true;
        }

        public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
            say("assigned", words(partitions));
        }

        public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
            say("revoking", words(partitions));
            mayContinue.acquireUninterruptibly();
        }

        public void onPartitionsLost(Collection<TopicPartition> partitions) {
            say("lost", words(partitions));
        }

        static List<String> words(Collection<TopicPartition> partitions) {
            return partitions.stream().map(part -> part.topic() + ":" + part.partition()).toList();
        }
    }

    static class ShareMember extends Member {
        final BlockingQueue<List<String>> commands = new LinkedBlockingQueue<>();
        final List<ConsumerRecord<String, String>> held = new ArrayList<>();
        ShareConsumer<String, String> consumer;

        ShareMember(List<String> words) {
            super(words);
            settings.put("share.acknowledgement.mode", "explicit");
            if (options.containsKey("exact")) settings.put("share.acquire.mode", "record_limit");
        }

        void tell(List<String> command) {
            commands.add(command);
        }

        void run() throws InterruptedException {
            consumer = new KafkaShareConsumer<>(settings);
            consumer.subscribe(List.of(topics));

            while (true) {
                var command = commands.take();
                if (command.get(0).equals("poll")) say("records", poll());
                else say("errors", acknowledge(command.subList(1, command.size())));
            }
        }

        List<String> poll() {
            held.clear();
            consumer.poll(POLL).forEach(held::add);
            return held.stream()
                    .map(record -> record.value() + ":" + record.offset() + ":" + record.deliveryCount().get())
                    .toList();
        }

        List<String> acknowledge(List<String> outcomes) {
            for (int index = 0; index < held.size(); index++) {
                var outcome = AcknowledgeType.valueOf(outcomes.get(index).toUpperCase(Locale.ROOT));
                consumer.acknowledge(held.get(index), outcome);
            }
            var failures = consumer.commitSync().values().stream().flatMap(Optional::stream);
            var errors = failures.map(failure -> Errors.forException(failure).name()).toList();

            // A renewed record can be acknowledged again only after a poll has returned it.
            if (outcomes.contains("renew") && errors.isEmpty()) {
                while (poll().isEmpty()) {}
            }
            return errors;
        }
    }
}
