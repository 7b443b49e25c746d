import java.util.ArrayList;
import java.util.List;
import java.util.Queue;
import org.apache.rocketmq.client.consumer.DefaultLitePullConsumer;
import org.apache.rocketmq.common.message.MessageClientExt;
import org.apache.rocketmq.common.message.MessageExt;

/** Special records that this client cannot write itself. The test stores them first; see `src/records.rs`. */
final class StoredCases {
    private static final String LONG = "order ".repeat(1000);

    private StoredCases() {}

    static void addTo(Suite suite) {
        suite.addWhenNamed("stored-bodies", StoredCases::bodies);
        suite.addWhenNamed("stored-batch", stage -> consume(stage, "stored-batch", List.of("a", "b", "c")));
    }

    private static void bodies(Stage stage) throws Exception {
        String topic = "stored-bodies";
        consume(stage, topic, List.of("a", "", LONG, LONG, LONG, LONG, "damaged", "b"));
        for (MessageExt pulled : stage.stored(topic)) {
            String key = pulled.getKeys();
            String id = ((MessageClientExt) pulled).getOffsetMsgId();
            Check.equal(Stage.text(pulled), Stage.text(stage.producer.viewMessage(topic, id)), "view of " + key);
            List<MessageExt> found = stage.producer.queryMessage(topic, key, 8, 0, Long.MAX_VALUE).getMessageList();
            Check.equal(List.of(Stage.text(pulled)), Stage.texts(found), "query of " + key);
        }
    }

    private static void consume(Stage stage, String topic, List<String> expected) throws Exception {
        Check.equal(expected, Stage.texts(stage.stored(topic)), "pulled");
        Queue<MessageExt> pushed = stage.collect(stage.push(stage.group()), topic, "*");
        DefaultLitePullConsumer lite = stage.lite(stage.group());
        lite.subscribe(topic, "*");
        lite.start();
        List<String> polled = new ArrayList<>();
        Check.eventually(Stage.PATIENCE_SECONDS, "all polled", () -> {
            polled.addAll(Stage.texts(lite.poll(200)));
            return polled.size() >= expected.size();
        });
        Check.equal(expected, polled, "polled");
        receives(pushed, expected, "pushed");
        if (PopCases.isSupported()) {
            receives(PopCases.fromStart(stage, topic), expected, "popped");
        }
    }

    private static void receives(Queue<MessageExt> received, List<String> expected, String how) throws Exception {
        Check.eventually(Stage.PATIENCE_SECONDS, "all " + how, () -> received.size() >= expected.size());
        Check.equal(expected.stream().sorted().toList(), Stage.texts(received).stream().sorted().toList(), how);
    }
}
