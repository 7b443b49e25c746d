import java.io.Closeable;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;

/** A TCP relay to the proxy that can lose responses. */
final class Relay implements Closeable {
    private final ServerSocket listener = new ServerSocket(0, 0, InetAddress.getLoopbackAddress());
    private final Queue<Socket> sockets = new ConcurrentLinkedQueue<>();
    private final Queue<Socket> muted = new ConcurrentLinkedQueue<>();

    Relay(String endpoints) throws IOException {
        String[] proxy = endpoints.split("[:;]");
        inBackground(() -> {
            while (true) {
                Socket client = listener.accept();
                Socket server = new Socket(proxy[0], Integer.parseInt(proxy[1]));
                sockets.add(client);
                inBackground(() -> copy(client, server));
                inBackground(() -> copy(server, client));
            }
        });
    }

    String address() {
        return "127.0.0.1:" + listener.getLocalPort();
    }

    /** Discards the responses on the present connections. */
    void mute() {
        muted.addAll(sockets);
    }

    /** Closes the muted connections. */
    void reset() throws IOException {
        for (Socket socket : muted) {
            socket.close();
        }
    }

    @Override
    public void close() throws IOException {
        listener.close();
    }

    private void copy(Socket from, Socket to) throws IOException {
        try (from; to) {
            byte[] buffer = new byte[8192];
            for (int count; (count = from.getInputStream().read(buffer)) > 0;) {
                if (!muted.contains(to)) {
                    to.getOutputStream().write(buffer, 0, count);
                }
            }
        }
    }

    private static void inBackground(Check.Action action) {
        Thread.startVirtualThread(() -> {
            try {
                action.run();
            } catch (Exception closed) {
                return;
            }
        });
    }
}
