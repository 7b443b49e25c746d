import java.io.PrintStream;
import java.util.Collections;
import java.util.List;
import java.util.Random;
import java.util.Scanner;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.LongStream;

/**
 * Threads that share a producer and send one message at a time. The arguments are ADDRESS TOPIC THREADS SIZE.
 * Each input line is the duration of a run in milliseconds. A run prints two lines: the number of failed sends,
 * and the latencies of the others in nanoseconds.
 */
abstract class Load {
    private static final int FIRST_SENDS_MAX = 10;

    abstract void connect(String address, String topic) throws Exception;

    abstract void send(String topic, byte[] body) throws Exception;

    final void run(String[] args) {
        // The clients print warnings, and their threads would keep the process alive after an error.
        PrintStream results = System.out;
        System.setOut(System.err);
        try {
            connect(args[0], args[1]);
            serve(results, args[1], Integer.parseInt(args[2]), Integer.parseInt(args[3]));
            System.exit(0);
        } catch (Throwable error) {
            error.printStackTrace();
            System.exit(1);
        }
    }

    private void serve(PrintStream results, String topic, int threads, int size) throws Exception {
        byte[] body = new byte[size];
        new Random(1).nextBytes(body);
        sendFirst(topic, body);
        ExecutorService pool = Executors.newFixedThreadPool(threads);
        for (Scanner input = new Scanner(System.in); input.hasNextLong(); ) {
            long end = System.nanoTime() + input.nextLong() * 1_000_000;
            AtomicLong failures = new AtomicLong();
            Callable<LongStream> sender = () -> sendUntil(end, topic, body, failures);
            List<Future<LongStream>> senders = pool.invokeAll(Collections.nCopies(threads, sender));
            results.println(failures);
            StringBuilder line = new StringBuilder();
            for (Future<LongStream> latencies : senders) {
                latencies.get().forEach(latency -> line.append(latency).append(' '));
            }
            results.println(line);
        }
    }

    /** The first send loads classes and finds the route, which can exceed the client's timeout on a slow machine. */
    private void sendFirst(String topic, byte[] body) throws Exception {
        for (int attempt = 1; ; attempt++) {
            try {
                send(topic, body);
                return;
            } catch (Exception error) {
                if (attempt == FIRST_SENDS_MAX) {
                    throw error;
                }
                Thread.sleep(1000);
            }
        }
    }

    private LongStream sendUntil(long end, String topic, byte[] body, AtomicLong failures) {
        LongStream.Builder latencies = LongStream.builder();
        for (long start = System.nanoTime(); start - end < 0; start = System.nanoTime()) {
            try {
                send(topic, body);
                latencies.add(System.nanoTime() - start);
            } catch (Exception error) {
                if (failures.getAndIncrement() == 0) {
                    error.printStackTrace();
                }
            }
        }
        return latencies.build();
    }
}
