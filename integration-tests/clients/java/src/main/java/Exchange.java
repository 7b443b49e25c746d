import java.util.Queue;
import org.apache.rocketmq.client.consumer.DefaultLitePullConsumer;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;

/** Sends tagged messages until a push consumer and a pull consumer have each got one, and prints the number of rounds. */
public final class Exchange {
    private Exchange() {}

    public static void main(String[] args) {
        try {
            System.out.println("rounds " + exchange(Flags.parse(args)));
            System.exit(0);
        } catch (Exception failure) {
            // The client's threads would keep the process alive.
            failure.printStackTrace();
            System.exit(1);
        }
    }

    private static int exchange(Flags flags) throws Exception {
        String topic = flags.need("topic");
        DefaultMQProducer producer = new DefaultMQProducer(flags.need("producer"), Stage.USER);
        producer.setNamesrvAddr(flags.need("namesrv"));
        producer.setSendMsgTimeout(30_000);
        producer.start();
        DefaultLitePullConsumer pull = new DefaultLitePullConsumer(flags.need("pull"), Stage.USER);
        pull.setNamesrvAddr(flags.need("namesrv"));
        pull.subscribe(topic, flags.need("tags"));
        pull.start();
        int rounds = 0;
        try (Stage stage = new Stage("exchange", flags.need("namesrv"), "", null)) {
            Queue<MessageExt> pushed = stage.collect(stage.push(flags.need("push")), topic, flags.need("tags"));
            for (boolean hasPulled = false; !hasPulled || pushed.isEmpty(); rounds++) {
                for (String tag : flags.need("send").split(",")) {
                    Message message = Stage.message(topic, "{}");
                    message.setTags(tag);
                    producer.send(message);
                }
                hasPulled |= !pull.poll(500).isEmpty();
            }
        }
        pull.shutdown();
        producer.shutdown();
        return rounds;
    }
}
