// Sends a number twice a second for twelve seconds, and reads all of them. The arguments are SERVER TOPIC FILE.
// The file has the settings for OAuth.
import java.nio.file.*;
import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.serialization.*;

public class WithTokens {
    static final int COUNT = 24;

    public static void main(String[] arguments) throws Exception {
        String topic = arguments[1];
        var settings = new Properties();
        settings.load(Files.newBufferedReader(Path.of(arguments[2])));
        settings.putAll(Map.of("bootstrap.servers", arguments[0], "group.id", topic, "auto.offset.reset", "earliest"));
        String url = settings.getProperty("sasl.oauthbearer.token.endpoint.url");
        System.setProperty("org.apache.kafka.sasl.oauthbearer.allowed.urls", url);

        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
             var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            int read = 0;
            for (int sent = 0; read < COUNT; sent++) {
                if (sent < COUNT) {
                    producer.send(new ProducerRecord<>(topic, "key", Integer.toString(sent))).get();
                    Thread.sleep(500);
                }
                for (var record : consumer.poll(Duration.ofMillis(10))) {
                    if (Integer.parseInt(record.value()) != read++) {
                        throw new AssertionError(record);
                    }
                }
            }
        }
        System.out.println("ok");
    }
}
