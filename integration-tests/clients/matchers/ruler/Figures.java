import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import software.amazon.event.ruler.Machine;

/** event-ruler with the rules and events of a folder: Figures FOLDER. Rules it has no time for are left out. */
final class Figures {
    private static final long BUILD_MAX = 30_000_000_000L;
    private static final long PASS_MAX = 2_000_000_000L;

    public static void main(String[] arguments) throws Exception {
        Path folder = Path.of(arguments[0]);
        List<String> events = Files.readAllLines(folder.resolve("events"));
        for (String kind : new String[] {"exact", "mixed"}) {
            List<String> rules = Files.readAllLines(folder.resolve(kind));
            long before = used();
            long begun = System.nanoTime();
            Machine machine = new Machine();
            int count = 0;
            while (count < rules.size() && System.nanoTime() - begun < BUILD_MAX) {
                machine.addRule("r" + count, rules.get(count));
                count++;
            }
            double built = (System.nanoTime() - begun) / 1e9;
            long memory = used() - before;
            double best = 0;
            long matches = 0;
            for (int pass = 0; pass < 5; pass++) {
                matches = 0;
                begun = System.nanoTime();
                int looked = 0;
                while (looked < events.size() && System.nanoTime() - begun < PASS_MAX) {
                    matches += machine.rulesForJSONEvent(events.get(looked)).size();
                    looked++;
                }
                best = Math.max(best, looked * 1e9 / (System.nanoTime() - begun));
            }
            begun = System.nanoTime();
            machine.addRule("one more", rules.get(0));
            double more = (System.nanoTime() - begun) / 1e3;
            System.out.printf("event-ruler 2.0.1, %d rules, %s: %.0f events/s, %d B a rule, built in %.1f s, one more rule %.0f us; "
                + "%d matches%n", count, kind, best, memory / count, built, more, matches);
        }
    }

    private static long used() {
        System.gc();
        return Runtime.getRuntime().totalMemory() - Runtime.getRuntime().freeMemory();
    }
}
