import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.common.message.Message;

/** The official remoting client with its default settings, which include JSON headers. */
public final class RemotingLoad extends Load {
    private DefaultMQProducer producer;

    public static void main(String[] args) {
        new RemotingLoad().run(args);
    }

    @Override
    void connect(String address, String topic) throws Exception {
        producer = new DefaultMQProducer("ferromq-bench");
        producer.setNamesrvAddr(address);
        producer.start();
    }

    @Override
    void send(String topic, byte[] body) throws Exception {
        SendStatus status = producer.send(new Message(topic, body)).getSendStatus();
        if (status != SendStatus.SEND_OK) {
            throw new IllegalStateException("the send ended with " + status);
        }
    }
}
