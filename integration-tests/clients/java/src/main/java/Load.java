import java.lang.management.ManagementFactory;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.LongAdder;
import java.util.stream.Stream;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendCallback;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.common.message.Message;

/** Sends as fast as it can, and prints how many messages a second that was and what they cost this client. */
public final class Load {
    /** Messages on their way at most, as the client itself holds back nothing. */
    private static final int UNDER_WAY = 4096;

    private final DefaultMQProducer producer;
    private final Message message;
    private final int list;
    private final Semaphore room = new Semaphore(UNDER_WAY);
    private final LongAdder sent = new LongAdder();
    private final LongAdder failed = new LongAdder();

    private Load(DefaultMQProducer producer, Message message, int list) {
        this.producer = producer;
        this.message = message;
        this.list = list;
    }

    public static void main(String[] args) throws Exception {
        Flags flags = Flags.parse(args);
        DefaultMQProducer producer = new DefaultMQProducer("load");
        producer.setNamesrvAddr(flags.need("namesrv"));
        if (flags.has("auto-batch")) {
            // Clients of 4.x do not have it.
            DefaultMQProducer.class.getMethod("setAutoBatch", boolean.class).invoke(producer, true);
        }
        producer.start();
        if (flags.has("batch-bytes")) {
            long bytes = Long.parseLong(flags.need("batch-bytes"));
            DefaultMQProducer.class.getMethod("batchMaxBytes", long.class).invoke(producer, bytes);
        }
        byte[] body = new byte[Integer.parseInt(flags.get("size", "1024"))];
        int list = Integer.parseInt(flags.get("list", "1"));
        Load load = new Load(producer, new Message(flags.need("topic"), body), list);
        for (int i = Integer.parseInt(flags.get("threads", "4")); i > 0; i--) {
            Thread thread = new Thread(load::send);
            thread.setDaemon(true);
            thread.start();
        }
        long seconds = Long.parseLong(flags.get("seconds", "8"));
        Thread.sleep(seconds * 1000);
        load.measure(seconds);
        System.exit(load.failed.sum() > 0 ? 1 : 0);
    }

    private void measure(long seconds) throws InterruptedException {
        var process = (com.sun.management.OperatingSystemMXBean) ManagementFactory.getOperatingSystemMXBean();
        long cpu = process.getProcessCpuTime();
        long start = System.nanoTime();
        long before = sent.sum();
        Thread.sleep(seconds * 1000);
        double messages = Math.max(1, sent.sum() - before);
        double took = (System.nanoTime() - start) / 1e9;
        double micros = (process.getProcessCpuTime() - cpu) / 1000.0 / messages;
        System.out.printf("%.0f messages/s, %.2f us CPU of the client a message, %d failed%n",
            messages / took, micros, failed.sum());
    }

    private void send() {
        SendCallback done = new SendCallback() {
            @Override
            public void onSuccess(SendResult result) {
                room.release();
                sent.increment();
            }

            @Override
            public void onException(Throwable failure) {
                room.release();
                failed(failure);
            }
        };
        while (true) {
            try {
                if (list > 1) {
                    producer.send(Stream.generate(this::copy).limit(list).toList());
                    sent.add(list);
                } else {
                    room.acquire();
                    producer.send(copy(), done);
                }
            } catch (Exception failure) {
                failed(failure);
            }
        }
    }

    /** Each gets an id of its own. */
    private Message copy() {
        return new Message(message.getTopic(), message.getBody());
    }

    private void failed(Throwable failure) {
        failed.increment();
        System.err.println(failure);
    }
}
