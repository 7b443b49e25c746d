import java.io.PrintStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.concurrent.locks.LockSupport;
import org.apache.flink.table.api.EnvironmentSettings;
import org.apache.flink.table.api.TableEnvironment;

/** Runs statements as Flink's SQL client does, with a cluster in this process: FlinkSql STATEMENTS. */
class FlinkSql {
    public static void main(String[] arguments) {
        holdCommitsOnRequest();
        TableEnvironment flink = TableEnvironment.create(EnvironmentSettings.inStreamingMode());
        for (String key : new String[] {"rest.bind-address", "jobmanager.bind-host", "taskmanager.bind-host"}) {
            flink.getConfig().set(key, "127.0.0.1");
        }
        // An automatic restart would hide an error of the server.
        flink.getConfig().set("restart-strategy.type", "none").set("pekko.ask.timeout", "5 min").set("heartbeat.timeout", "5 min");
        try {
            for (String statement : arguments[0].strip().split(";\\s*")) {
                String[] parts = statement.split("'");
                if (statement.startsWith("SET")) flink.getConfig().set(parts[1], parts[3]);
                else flink.executeSql(statement).await();
            }
        } catch (Exception error) {
            error.printStackTrace();
            System.exit(1);
        }
        System.exit(0);
    }

    /**
     * While the file `hold` exists, the sink stops between a completed checkpoint and its commit. A log line is the only
     * hook at that point.
     */
    private static void holdCommitsOnRequest() {
        System.setProperty("org.slf4j.simpleLogger.log.org.apache.flink.connector.kafka.sink.internal.KafkaCommitter", "debug");
        System.setErr(new PrintStream(System.err, true) {
            @Override
            public void println(String line) {
                boolean isHeld = line.contains("Committing Kafka transaction") && Files.exists(Path.of("hold"));
                super.println(isHeld ? line + " is held" : line);
                while (isHeld) LockSupport.park();
            }
        });
    }
}
