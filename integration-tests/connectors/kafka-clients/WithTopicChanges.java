import java.util.*;
import java.util.concurrent.Callable;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.config.TopicConfig;
import org.apache.kafka.common.serialization.StringSerializer;

/** Changes the settings of a topic as MirrorMaker 2 does, and adds up sizes as consoles do. Argument: SERVER. */
class WithTopicChanges {
    static final String NAME = "mirrored";
    static final ConfigResource TOPIC = new ConfigResource(ConfigResource.Type.TOPIC, NAME);

    public static void main(String[] arguments) throws Exception {
        Map<String, Object> server = Map.of("bootstrap.servers", arguments[0]);
        try (Admin admin = Admin.create(server)) {
            admin.createTopics(List.of(new NewTopic(NAME, 2, (short) 1))).all().get();
            await(() -> admin.listTopics().names().get().contains(NAME));
            repeatSettings(admin);
            try (var producer = new KafkaProducer<>(server, new StringSerializer(), new StringSerializer())) {
                producer.send(new ProducerRecord<>(NAME, 1, "key", "x".repeat(10_000))).get();
            }
            checkSizes(admin);
        }
        System.out.println("ok");
    }

    /** Sets two settings, and deletes all others that the server, this library or a vendor knows. */
    static void repeatSettings(Admin admin) throws Exception {
        var keys = new TreeSet<>(List.of("confluent.placement.constraints", "internal.segment.bytes"));
        settings(admin).entries().forEach(entry -> keys.add(entry.name()));
        for (var field : TopicConfig.class.getFields()) {
            if (field.getName().endsWith("_CONFIG")) keys.add((String) field.get(null));
        }

        var values = Map.of("cleanup.policy", "compact", "max.message.bytes", "2000000");
        var edits = new ArrayList<AlterConfigOp>();
        for (String key : keys) {
            var operation = values.containsKey(key) ? AlterConfigOp.OpType.SET : AlterConfigOp.OpType.DELETE;
            edits.add(new AlterConfigOp(new ConfigEntry(key, values.getOrDefault(key, "")), operation));
        }
        admin.incrementalAlterConfigs(Map.of(TOPIC, edits)).all().get();
        for (var wanted : values.entrySet()) {
            await(() -> settings(admin).get(wanted.getKey()).value().equals(wanted.getValue()));
        }
    }

    static void checkSizes(Admin admin) throws Exception {
        var nodes = admin.describeCluster().nodes().get().stream().map(Node::id).toList();
        long[] sizes = new long[2];
        int count = 0;
        for (var directories : admin.describeLogDirs(nodes).allDescriptions().get().values()) {
            for (var directory : directories.values()) {
                for (var replica : directory.replicaInfos().entrySet()) {
                    if (!replica.getKey().topic().equals(NAME)) continue;
                    sizes[replica.getKey().partition()] += replica.getValue().size();
                    count++;
                }
            }
        }
        if (count != 2 || sizes[0] != 0 || sizes[1] < 10_000 || sizes[1] > 11_000) {
            throw new AssertionError(count + " replicas with the sizes " + Arrays.toString(sizes));
        }
    }

    static Config settings(Admin admin) throws Exception {
        return admin.describeConfigs(List.of(TOPIC)).all().get().get(TOPIC);
    }

    /** Kafka applies a change after its response. */
    static void await(Callable<Boolean> holds) throws Exception {
        for (int attempt = 0; !holds.call(); attempt++) {
            if (attempt == 300) throw new AssertionError("the change does not appear");
            Thread.sleep(100);
        }
    }
}
