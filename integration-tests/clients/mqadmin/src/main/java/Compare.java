import java.io.PrintStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;

/**
 * Runs the same commands with two tools against clusters with the same history, and compares what they print with what
 * the stock tool prints of a stock cluster, line by line; the order of lines does not count, since mqadmin prints hash maps.
 */
public final class Compare {
    private static final PrintStream OUT = System.out;

    private Compare() {
    }

    public static void main(String[] args) {
        int status = 1;
        try {
            status = compare(args);
        } catch (Throwable failure) {
            failure.printStackTrace(OUT);
        } finally {
            // The threads of RocketMQ's clients would keep the process running.
            System.exit(status);
        }
    }

    /** Returns the exit status. */
    private static int compare(String[] args) throws Exception {
        if (args.length < 3) {
            OUT.println("Compare FOLDER STOCK-NAMESRV OUR-NAMESRV [--tool PROGRAM STOCK-NAMESRV OUR-NAMESRV] [--show] [--only COMMAND,…]");
            return 2;
        }
        List<String> given = List.of(args);
        boolean show = given.contains("--show");
        int only = given.indexOf("--only");
        List<String> wanted = only < 0 ? List.of() : List.of(args[only + 1].split(","));
        Path folder = Path.of(args[0]);
        Accepted accepted = new Accepted(folder.resolve("accepted.tsv"));
        Run reference = new Run("stock tool, stock cluster", new Cluster("stock", args[1], folder), null);
        List<Run> runs = new ArrayList<>(List.of(new Run("stock tool, ours", new Cluster("ours", args[2], folder), null)));
        int tool = given.indexOf("--tool");
        if (tool >= 0) {
            // Commands change clusters: each tool has its own.
            runs.add(new Run("our tool, stock", new Cluster("stock2", args[tool + 2], folder), args[tool + 1]));
            runs.add(new Run("our tool, ours", new Cluster("ours2", args[tool + 3], folder), args[tool + 1]));
        }
        List<Cluster> clusters = new ArrayList<>(List.of(reference.cluster));
        runs.forEach(run -> clusters.add(run.cluster));
        Run.capture();
        ExecutorService side = Executors.newCachedThreadPool();
        Map<String, String[]> table = new LinkedHashMap<>();
        int[] counts = new int[3];
        for (String line : Files.readAllLines(folder.resolve("commands.txt"))) {
            if (line.isBlank() || line.startsWith("#")) {
                continue;
            }
            if (line.startsWith("!")) {
                // Single commands do not make the consumer read again, which this waits for.
                if (wanted.isEmpty() || !line.equals("!again")) {
                    act(line.substring(1), clusters);
                }
                continue;
            }
            String command = line.split(" ")[0];
            if (!wanted.isEmpty() && !wanted.contains(command) && !command.startsWith("update")) {
                continue;
            }
            long start = System.nanoTime();
            List<Future<List<String>>> outputs = new ArrayList<>();
            for (Run run : runs) {
                outputs.add(side.submit(() -> run.output(line)));
            }
            List<String> expected = reference.output(line);
            String[] row = table.computeIfAbsent(command, name -> new String[runs.size()]);
            for (int at = 0; at < runs.size(); at++) {
                Run run = runs.get(at);
                List<String> right = outputs.get(at).get();
                List<String> onlyLeft = minus(expected, right);
                List<String> onlyRight = minus(right, expected);
                boolean same = onlyLeft.isEmpty() && onlyRight.isEmpty();
                onlyLeft.removeIf(text -> accepted.is(command, "stock", run, text));
                onlyRight.removeIf(text -> accepted.is(command, "ours", run, text));
                boolean passed = onlyLeft.isEmpty() && onlyRight.isEmpty();
                OUT.println((passed ? "PASS " : "FAIL ") + run.title + ": " + line
                    + (passed && !same ? "   (accepted differences)" : "") + slow(System.nanoTime() - start));
                onlyLeft.forEach(text -> OUT.println("    stock: " + text));
                onlyRight.forEach(text -> OUT.println("    ours:  " + text));
                if (show) {
                    right.forEach(text -> OUT.println("      | " + text));
                }
                counts[!passed ? 2 : same ? 0 : 1]++;
                String mark = !passed ? "differs" : same ? "equal" : "accepted";
                if (row[at] == null || !passed || (!same && row[at].equals("equal"))) {
                    row[at] = row[at] != null && row[at].equals("differs") ? row[at] : mark;
                }
            }
        }
        clusters.forEach(Cluster::leave);
        if (wanted.isEmpty()) {
            accepted.unused(tool >= 0).forEach(rule -> OUT.println("note: this accepted difference was not seen: " + rule));
        }
        print(runs, table);
        OUT.println(counts[0] + " equal, " + counts[1] + " with accepted differences, " + counts[2] + " differ");
        return counts[2] == 0 ? 0 : 1;
    }

    /** Each command with how it went by tool and cluster. */
    private static void print(List<Run> runs, Map<String, String[]> table) {
        StringBuilder head = new StringBuilder("| command |");
        StringBuilder rule = new StringBuilder("| --- |");
        for (Run run : runs) {
            head.append(' ').append(run.title).append(" |");
            rule.append(" --- |");
        }
        OUT.println(head + "\n" + rule);
        table.forEach((command, row) -> OUT.println("| `" + command + "` | " + String.join(" | ", row) + " |"));
    }

    private static String slow(long nanos) {
        long seconds = TimeUnit.NANOSECONDS.toSeconds(nanos);
        return seconds < 5 ? "" : "   " + seconds + " s";
    }

    private static void act(String what, List<Cluster> clusters) throws Exception {
        String[] words = what.split(" ");
        if (words[0].equals("wait")) {
            Thread.sleep(Long.parseLong(words[1]));
            return;
        }
        for (Cluster cluster : clusters) {
            switch (words[0]) {
                case "history" -> cluster.history();
                case "again" -> cluster.consumed(2);
                case "settle" -> cluster.settle();
                case "leave" -> cluster.leave();
                default -> throw new IllegalArgumentException("unknown step: " + what);
            }
        }
    }

    /** What is in `these` more often than in `those`. */
    private static List<String> minus(List<String> these, List<String> those) {
        List<String> rest = new ArrayList<>(these);
        those.forEach(rest::remove);
        return rest;
    }
}
