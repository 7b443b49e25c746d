import java.nio.file.Files;
import java.nio.file.Path;
import org.apache.avro.AvroRuntimeException;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;

/** Prints a verdict for each line of a file. A line has a reader's schema, a tab, and a writer's schema. */
class Verdicts {
    public static void main(String[] arguments) throws Exception {
        for (String line : Files.readAllLines(Path.of(arguments[0]))) {
            Schema reader = new Schema.Parser().parse(line.split("\t")[0]);
            Schema writer = new Schema.Parser().parse(line.split("\t")[1]);
            try {
                System.out.println(SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getType());
            } catch (AvroRuntimeException severalFieldsMatch) {
                System.out.println("INCOMPATIBLE");
            }
        }
    }
}
