import java.util.List;
import java.util.Map;
import org.opensearch.Version;
import org.opensearch.common.settings.Settings;
import org.opensearch.node.InternalSettingsPreparer;
import org.opensearch.node.Node;
import org.opensearch.plugins.PluginInfo;
import org.opensearch.transport.Netty4ModulePlugin;

/** Runs one OpenSearch node on loopback, in the current folder. The arguments are its HTTP and transport ports. */
public class SearchNode extends Node {
    private static final PluginInfo NETTY = new PluginInfo(
            "netty4", "the transports", "1", Version.CURRENT, "25", Netty4ModulePlugin.class.getName(), List.of(), false);

    SearchNode(Settings settings) {
        super(InternalSettingsPreparer.prepareEnvironment(settings, Map.of(), null, () -> "test"),
                List.of(NETTY), true);
    }

    public static void main(String[] ports) throws Exception {
        Settings settings = Settings.builder()
                .put("path.home", System.getProperty("user.dir"))
                .put("network.host", "127.0.0.1")
                .put("http.port", ports[0])
                .put("transport.port", ports[1])
                .put("http.type", "netty4")
                .put("transport.type", "netty4")
                .put("discovery.type", "single-node")
                .put("cluster.routing.allocation.disk.threshold_enabled", false)
                .build();
        new SearchNode(settings).start();
        Thread.currentThread().join();
    }
}
