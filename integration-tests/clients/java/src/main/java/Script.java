import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;

/** Follows a file to which a test appends `start GROUP MEMBER BEHAVIOUR TOPIC FILTER` and `stop GROUP MEMBER`. */
final class Script {
    interface Starter {
        AutoCloseable start(String group, String member, String behaviour, String topic, String filter) throws Exception;
    }

    private static final Map<String, AutoCloseable> RUNNING = new ConcurrentHashMap<>();

    private Script() {}

    /** Prints `done LINE` after each line. It never returns. */
    static void follow(String file, Starter starter) throws Exception {
        for (int next = 0; ; Thread.sleep(200)) {
            String[] lines = Files.readString(Path.of(file)).split("\n", -1);
            for (; next < lines.length - 1; next++) {
                String line = lines[next];
                new Thread(() -> run(line, starter)).start();
            }
        }
    }

    private static void run(String line, Starter starter) {
        String[] words = line.split(" ", 6);
        String name = words[1] + " " + words[2];
        try {
            if (words[0].equals("stop")) {
                RUNNING.remove(name).close();
            } else {
                synchronized (RUNNING) {
                    RUNNING.put(name, starter.start(words[1], words[2], words[3], words[4], words[5]));
                }
            }
            System.out.println("done " + line);
        } catch (Exception failure) {
            failure.printStackTrace();
            System.out.println("failed " + line);
        }
    }

    /** The work of a listener. Returns whether it has succeeded. Listeners hang or fail on the tag `bad`. */
    static boolean consume(String behaviour, String tag) {
        boolean isBad = "bad".equals(tag);
        try {
            Thread.sleep(isBad && behaviour.contains("hanging") ? Long.MAX_VALUE : behaviour.contains("slow") ? 1000 : 0);
        } catch (InterruptedException stopped) {
            return false;
        }
        return !isBad;
    }
}
