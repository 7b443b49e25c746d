import org.apache.flink.table.api.*;

/** Runs the statements on standard input with Flink SQL, and waits for their jobs. */
class WithFlink {
    public static void main(String[] arguments) throws Exception {
        TableEnvironment flink = TableEnvironment.create(EnvironmentSettings.inStreamingMode());
        flink.getConfig().set("parallelism.default", "1").set("pekko.ask.timeout", "120 s");
        for (String statement : new String(System.in.readAllBytes()).strip().split(";")) {
            flink.executeSql(statement).await();
        }
        System.exit(0);
    }
}
