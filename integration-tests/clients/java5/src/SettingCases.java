import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Queue;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.consumer.SimpleConsumer;
import org.apache.rocketmq.client.apis.message.Message;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.apis.producer.Producer;
import org.apache.rocketmq.client.apis.producer.SendReceipt;

/** FerroMQ's own settings of topics and groups: broadcasting, deduplication, lanes and recorded deliveries. */
final class SettingCases {
    private SettingCases() {}

    static void addTo(Map<String, Suite.Body> cases) {
        cases.put("broadcast", SettingCases::broadcast);
        cases.put("dedup-key", SettingCases::dedupKey);
        cases.put("dedup-retry", SettingCases::dedupRetry);
        cases.put("lane-share", SettingCases::laneShare);
        cases.put("lane-fifo", SettingCases::laneFifo);
        cases.put("lane-fallback", SettingCases::laneFallback);
        cases.put("recorded-deliveries", SettingCases::recordedDeliveries);
    }

    private static void broadcast(Stage stage) throws Exception {
        ferromq("group update %s --model broadcasting", stage.group);
        Producer producer = stage.producer();
        stage.send(producer, "before", 8);
        Queue<MessageView> failing = stage.push(stage.group, FilterExpression.SUB_ALL,
            message -> !Stage.text(message).equals("early3") || message.getDeliveryAttempt() == 2);
        SimpleConsumer earlySimple = stage.simple();
        List<String> early = stage.send(producer, "early", 20);
        Queue<MessageView> latePush = stage.push();
        SimpleConsumer lateSimple = stage.simple();
        List<String> late = stage.send(producer, "late", 20);

        takeExactly(joined(early, late), earlySimple);
        takeExactly(late, lateSimple);
        Stage.onceEach(joined(joined(early, late), List.of("early3")), failing);
        Stage.onceEach(late, latePush);
    }

    private static void dedupKey(Stage stage) throws Exception {
        ferromq("topic update %s --dedup-window 10m --dedup-key KEYS", stage.topic);
        Producer producer = stage.producer();
        SendReceipt first = producer.send(keyed(stage, "order-1"));
        // The producers take the queues in turn.
        for (Producer sender : List.of(producer, producer, stage.producer())) {
            Check.equal(first.getMessageId(), sender.send(keyed(stage, "order-1")).getMessageId(), "the id of a repetition");
        }
        producer.send(keyed(stage, "order-2"));
        takeExactly(List.of("order-1", "order-2"), stage.simple());
    }

    private static void dedupRetry(Stage stage) throws Exception {
        ferromq("topic update %s --dedup-window 10m", stage.topic);
        SimpleConsumer consumer = stage.simple();
        Relay relay = stage.closedAtEnd(new Relay(stage.where.getEndpoints()));
        stage.connect(relay.address(), Stage.DEFAULT_USER);
        Producer producer = stage.producer();

        relay.mute();
        CompletableFuture<SendReceipt> receipt = producer.sendAsync(stage.message("charge").build());
        MessageView stored = Stage.take(consumer, 1).getFirst();
        Check.that(!receipt.isDone(), "the first response has arrived");
        relay.reset();
        Check.equal(stored.getMessageId(), receipt.get(Stage.PATIENCE_SECONDS, TimeUnit.SECONDS).getMessageId(), "the id");
        Stage.nothingMore(consumer);
    }

    private static void laneShare(Stage stage) throws Exception {
        setShare(stage, 25);
        Queue<MessageView> canary = inLane(stage, stage::push);
        Queue<MessageView> main = stage.push();
        Producer producer = stage.producer();
        List<String> keys = Stage.numbered("order-", 40);
        for (String key : joined(keys, keys)) {
            producer.send(keyed(stage, key));
        }

        Check.eventually(Stage.PATIENCE_SECONDS, "all arrive", () -> canary.size() + main.size() >= 80);
        List<String> share = Stage.texts(canary).stream().distinct().toList();
        Check.equal(11, share.size(), "keys whose hash is in the share");
        List<String> rest = keys.stream().filter(key -> !share.contains(key)).toList();
        Stage.onceEach(joined(share, share), canary);
        Stage.onceEach(joined(rest, rest), main);
    }

    private static void laneFifo(Stage stage) throws Exception {
        setShare(stage, 100);
        SimpleConsumer canary = inLane(stage, stage::simple);
        Queue<MessageView> main = stage.push();
        Producer producer = stage.producer();
        stage.sendInGroup(producer, "a", 4);
        MessageView held = Stage.receive(canary, 1, Duration.ofMinutes(5)).getFirst();
        Check.equal("a0", Stage.text(held), "the first message");

        setShare(stage, 0);
        stage.sendInGroup(producer, "b", 4);
        Stage.onceEach(Stage.numbered("b", 4), main);
        canary.ack(held);
        Check.eventually(Stage.PATIENCE_SECONDS, "the rest", () -> main.size() >= 7);
        Check.equal(List.of("b0", "b1", "b2", "b3", "a1", "a2", "a3"), Stage.texts(main), "the main lane");
        Stage.nothingMore(canary);
    }

    private static void laneFallback(Stage stage) throws Exception {
        setShare(stage, 100);
        SimpleConsumer canary = inLane(stage, stage::simple);
        Queue<MessageView> main = stage.push();
        Producer producer = stage.producer();
        List<String> waiting = new ArrayList<>(stage.send(producer, "m", 20));
        waiting.removeAll(Stage.texts(Stage.take(canary, 5)));
        Check.equal(List.of(), Stage.texts(main), "the main lane beside a connected canary");

        stage.close(canary);
        Stage.onceEach(waiting, main);
        Stage.onceEach(joined(waiting, stage.send(producer, "after", 5)), main);
    }

    private static void recordedDeliveries(Stage stage) throws Exception {
        ferromq("topic update %s --record-deliveries", stage.topic);
        String key = stage.topic + "-order";
        stage.producer().send(keyed(stage, key));
        stage.connect(stage.where.getEndpoints(), stage.user);
        Queue<MessageView> received =
            stage.push(stage.group, FilterExpression.SUB_ALL, message -> message.getDeliveryAttempt() == 2);
        Stage.onceEach(List.of(key, key), received);

        Check.eventually(Stage.PATIENCE_SECONDS, "a recorded acknowledgement",
            () -> columns(ferromq("message find -k %s", key), "outcome").contains("acknowledged"));
        String client = columns(ferromq("group members %s", stage.group), "client").getFirst();
        Check.that(client.contains("@" + ProcessHandle.current().pid() + "@"), "%s is another process", client);
        String consumer = String.join(" ", stage.group, client, stage.user);
        Check.equal(List.of(consumer + " 1 returned", consumer + " 2 acknowledged"),
            columns(ferromq("message find -k %s", key), "group", "client", "user", "attempt", "outcome"), "deliveries");
    }

    private static void setShare(Stage stage, int percent) throws Exception {
        ferromq("group lane update %s canary --share %d --for-user %s", stage.group, percent, stage.user);
    }

    /** Starts a consumer as the user of the lane, and waits until the brokers know it. */
    private static <C> C inLane(Stage stage, Callable<C> start) throws Exception {
        stage.connect(stage.where.getEndpoints(), stage.user);
        C consumer = start.call();
        stage.connect(stage.where.getEndpoints(), Stage.DEFAULT_USER);
        Check.eventually(Stage.PATIENCE_SECONDS, "a member of the lane",
            () -> columns(ferromq("group lane list %s", stage.group), "lane", "members").contains("canary 1"));
        return consumer;
    }

    private static Message keyed(Stage stage, String key) {
        return stage.message(key).setKeys(key).build();
    }

    private static void takeExactly(List<String> expected, SimpleConsumer consumer) throws Exception {
        Check.equal(Stage.sorted(expected), Stage.sorted(Stage.texts(Stage.take(consumer, expected.size()))), "received");
        Stage.nothingMore(consumer);
    }

    private static List<String> joined(List<String> first, List<String> second) {
        return Stream.concat(first.stream(), second.stream()).toList();
    }

    /** Runs a command of FerroMQ and returns the lines that it prints as CSV. */
    private static List<String> ferromq(String format, Object... arguments) throws Exception {
        List<String> command = new ArrayList<>(List.of(variable("CARGO_BIN_EXE_ferromq")));
        command.addAll(List.of(format.formatted(arguments).split(" ")));
        command.addAll(List.of("--yes", "--output", "csv", "--namesrv", variable("NAMESRV_ADDR")));
        Process process = new ProcessBuilder(command).start();
        List<String> lines = process.inputReader().readAllLines();
        String errors = process.errorReader().readAllAsString();
        Check.that(process.waitFor() == 0, "%s: %s", command, errors);
        return lines;
    }

    private static String variable(String name) {
        return Objects.requireNonNull(System.getenv(name), name + " is not set");
    }

    /** These columns of each row, joined by spaces. No column before them may contain a comma. */
    private static List<String> columns(List<String> csv, String... names) {
        List<String> header = List.of(csv.getFirst().split(","));
        return csv.stream().skip(1).map(line -> line.split(",", -1))
            .map(row -> Stream.of(names).map(name -> row[header.indexOf(name)]).collect(Collectors.joining(" "))).toList();
    }
}
