import java.net.InetSocketAddress;
import java.util.Map;
import org.apache.hadoop.conf.Configuration;
import org.apache.iceberg.jdbc.JdbcCatalog;
import org.apache.iceberg.rest.RESTCatalogAdapter;
import org.apache.iceberg.rest.RESTCatalogServlet;
import org.eclipse.jetty.ee10.servlet.ServletContextHandler;
import org.eclipse.jetty.server.Server;

/** A REST catalog whose tables are in a folder. The arguments are the port and the folder. */
public class IcebergCatalog {
    public static void main(String[] arguments) throws Exception {
        var folder = arguments[1];
        var catalog = new JdbcCatalog();
        catalog.setConf(new Configuration());
        // SQLite has one writer, so a second connection would get "database is locked".
        catalog.initialize("lake", Map.of(
            "uri", "jdbc:sqlite:" + folder + "/catalog.db",
            "clients", "1",
            "warehouse", "file://" + folder + "/warehouse"));

        var routes = new ServletContextHandler();
        routes.addServlet(new RESTCatalogServlet(new RESTCatalogAdapter(catalog)), "/*");
        var server = new Server(new InetSocketAddress("127.0.0.1", Integer.parseInt(arguments[0])));
        server.setHandler(routes);
        server.start();
        System.out.println("ready");
    }
}
