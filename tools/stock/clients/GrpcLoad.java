import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.producer.Producer;

/** The official gRPC client with its default settings, which include TLS. */
public final class GrpcLoad extends Load {
    private static final int STARTS_MAX = 3;

    private ClientServiceProvider client;
    private Producer producer;

    public static void main(String[] args) {
        new GrpcLoad().run(args);
    }

    @Override
    void connect(String address, String topic) throws Exception {
        client = ClientServiceProvider.loadService();
        ClientConfiguration configuration = ClientConfiguration.newBuilder().setEndpoints(address).build();
        // On a slow machine, the first call of a JVM can exceed the default timeout of 3 s.
        for (int attempt = 1; producer == null; attempt++) {
            try {
                producer = client.newProducerBuilder().setClientConfiguration(configuration).setTopics(topic).build();
            } catch (IllegalStateException error) {
                if (attempt == STARTS_MAX) {
                    throw error;
                }
            }
        }
    }

    @Override
    void send(String topic, byte[] body) throws Exception {
        producer.send(client.newMessageBuilder().setTopic(topic).setBody(body).build());
    }
}
