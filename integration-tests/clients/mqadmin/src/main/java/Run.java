import java.io.ByteArrayOutputStream;
import java.io.InputStream;
import java.io.OutputStream;
import java.io.PrintStream;
import java.lang.reflect.Field;
import java.lang.reflect.Method;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;

/**
 * One tool on one cluster: the stock one in this process, or a program. Runs go on side by side, so each has the stock
 * tool's classes, with what they keep in static fields, for itself.
 */
final class Run {
    private static final PrintStream OUT = System.out;
    private static final long COMMAND_SECONDS_MAX = 60;
    /** Whose command a thread, and every thread that it starts, works for. */
    private static final InheritableThreadLocal<Run> CURRENT = new InheritableThreadLocal<>();

    private static final String NAMESERVER = "rocketmq.namesrv.addr";

    final String title;
    final Cluster cluster;
    /** Our tool, or null for the stock one. */
    final String program;

    private final Method main;
    private final Field commands;
    private volatile String nameserver;
    private volatile OutputStream printed = OutputStream.nullOutputStream();

    Run(String title, Cluster cluster, String program) throws Exception {
        this.title = title;
        this.cluster = cluster;
        this.program = program;
        if (program != null) {
            main = null;
            commands = null;
            return;
        }
        ClassLoader loader = new ToolLoader(this);
        Class<?> startup = loader.loadClass("org.apache.rocketmq.tools.command.MQAdminStartup");
        main = startup.getMethod("main0", String[].class, loader.loadClass("org.apache.rocketmq.remoting.RPCHook"));
        commands = startup.getDeclaredField("SUB_COMMANDS");
        commands.setAccessible(true);
    }

    /** From here on, what a command prints goes to its run. */
    static void capture() {
        PrintStream each = new PrintStream(new OutputStream() {
            @Override
            public void write(int one) throws java.io.IOException {
                write(new byte[] {(byte) one}, 0, 1);
            }

            @Override
            public void write(byte[] bytes, int from, int count) throws java.io.IOException {
                // The threads of the common fork-join pool inherit nothing, and some commands print there.
                Run run = CURRENT.get() != null ? CURRENT.get() : ToolLoader.runOfCaller();
                (run == null ? OUT : run.printed).write(bytes, from, count);
            }
        }, true, StandardCharsets.UTF_8);
        System.setOut(each);
        System.setErr(each);
        // The stock tool hands its option -n on by a property of the process.
        Properties shared = System.getProperties();
        System.setProperties(new Properties(shared) {
            @Override
            public synchronized Object setProperty(String key, String value) {
                Run run = CURRENT.get();
                if (run == null || !key.equals(NAMESERVER)) {
                    return shared.setProperty(key, value);
                }
                String before = run.nameserver;
                run.nameserver = value;
                return before;
            }

            @Override
            public String getProperty(String key) {
                Run run = CURRENT.get();
                return run == null || !key.equals(NAMESERVER) ? shared.getProperty(key) : run.nameserver;
            }

            @Override
            public String getProperty(String key, String other) {
                String value = getProperty(key);
                return value == null ? other : value;
            }
        });
        System.setIn(InputStream.nullInputStream());
    }

    /** What the tool prints for a line of `commands.txt`, without what has to differ. */
    List<String> output(String line) throws Exception {
        String[] words = cluster.command(line);
        return cluster.normal(program == null ? stock(words) : ours(words));
    }

    private String ours(String[] words) throws Exception {
        List<String> command = new ArrayList<>(List.of(program, "tools", "admin"));
        command.addAll(List.of(words));
        Process process = new ProcessBuilder(command).redirectErrorStream(true).start();
        process.getOutputStream().close();
        CountDownLatch read = new CountDownLatch(1);
        ByteArrayOutputStream bytes = new ByteArrayOutputStream();
        Thread reader = new Thread(() -> {
            try {
                process.getInputStream().transferTo(bytes);
            } catch (java.io.IOException ended) {
                // It was stopped.
            }
            read.countDown();
        });
        reader.setDaemon(true);
        reader.start();
        // What it printed is read to its end before the process counts as ended.
        boolean ended = read.await(COMMAND_SECONDS_MAX, TimeUnit.SECONDS);
        process.destroy();
        return bytes.toString(StandardCharsets.UTF_8) + (ended ? "" : "\n(did not end)");
    }

    private String stock(String[] command) throws Exception {
        ByteArrayOutputStream bytes = new ByteArrayOutputStream();
        printed = bytes;
        CountDownLatch done = new CountDownLatch(1);
        Thread thread = new Thread(() -> {
            CURRENT.set(this);
            try {
                // Commands keep clients that are ended with them; none may be run twice.
                ((List<?>) commands.get(null)).clear();
                main.invoke(null, command, null);
            } catch (java.lang.reflect.InvocationTargetException failure) {
                failure.getCause().printStackTrace();
            } catch (IllegalAccessException hidden) {
                hidden.printStackTrace();
            }
            done.countDown();
        });
        thread.setContextClassLoader(main.getDeclaringClass().getClassLoader());
        thread.setDaemon(true);
        thread.start();
        boolean ended = done.await(COMMAND_SECONDS_MAX, TimeUnit.SECONDS);
        thread.interrupt();
        return bytes.toString(StandardCharsets.UTF_8) + (ended ? "" : "\n(did not end)");
    }
}
