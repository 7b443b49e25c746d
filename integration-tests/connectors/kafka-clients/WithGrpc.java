import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.*;
import org.apache.rocketmq.client.apis.*;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;

/** Prints four messages, and sends one. Arguments: PROXY TOPIC GROUP. */
class WithGrpc {
    public static void main(String[] arguments) throws Exception {
        var provider = ClientServiceProvider.loadService();
        Duration minute = Duration.ofMinutes(1);
        var settings = ClientConfiguration.newBuilder().setEndpoints(arguments[0]).enableSsl(false).setRequestTimeout(minute).build();
        var consumer = provider.newSimpleConsumerBuilder().setClientConfiguration(settings).setConsumerGroup(arguments[2])
            .setAwaitDuration(Duration.ofSeconds(5)).setSubscriptionExpressions(Map.of(arguments[1], new FilterExpression("paid"))).build();
        Set<String> seen = new TreeSet<>();
        while (seen.size() < 4) {
            for (var it : consumer.receive(4, minute)) {
                CharSequence body = StandardCharsets.UTF_8.decode(it.getBody());
                seen.add(String.join(" ", String.join(",", it.getKeys()), it.getTag().orElseThrow(), it.getProperties().get("region"), body));
            }
        }
        System.out.println(seen);

        var message = provider.newMessageBuilder().setTopic(arguments[1]).setTag("paid").setKeys("k").addProperty("region", "eu");
        provider.newProducerBuilder().setClientConfiguration(settings).build().send(message.setBody("z".repeat(10_000).getBytes()).build());
        System.exit(0);
    }
}
