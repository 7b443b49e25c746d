import java.io.File;
import java.io.IOException;
import java.io.InputStream;
import java.lang.classfile.ClassFile;
import java.lang.classfile.ClassHierarchyResolver;
import java.lang.classfile.ClassModel;
import java.lang.classfile.ClassTransform;
import java.lang.classfile.CodeTransform;
import java.lang.classfile.constantpool.MemberRefEntry;
import java.lang.classfile.instruction.InvokeInstruction;
import java.lang.constant.ClassDesc;
import java.net.URL;
import java.net.URLClassLoader;
import java.util.Objects;
import java.util.stream.StreamSupport;

/**
 * Loads a separate copy of the stock tool. A command with invalid options calls {@code System.exit}, which would end the
 * comparison, so this loader redirects RocketMQ's calls of that method to {@link #exit}.
 */
public final class ToolLoader extends URLClassLoader {
    private final Run run;

    ToolLoader(Run run) throws IOException {
        super(new URL[0], ClassLoader.getPlatformClassLoader());
        this.run = run;
        for (String path : System.getProperty("java.class.path").split(File.pathSeparator)) {
            addURL(new File(path).toURI().toURL());
        }
    }

    /** The run whose copy of the tool is on this thread's stack, or null. */
    static Run runOfCaller() {
        return StackWalker.getInstance(StackWalker.Option.RETAIN_CLASS_REFERENCE).walk(frames -> frames
            .map(frame -> frame.getDeclaringClass().getClassLoader() instanceof ToolLoader loader ? loader.run : null)
            .filter(Objects::nonNull)
            .findFirst()
            .orElse(null));
    }

    /** Ends only the command. */
    public static void exit(int status) {
        throw new IllegalStateException("exit " + status);
    }

    @Override
    protected Class<?> findClass(String name) throws ClassNotFoundException {
        if (!name.startsWith("org.apache.rocketmq.")) {
            return super.findClass(name);
        }
        ClassFile files = ClassFile.of(ClassFile.ClassHierarchyResolverOption.of(ClassHierarchyResolver.ofResourceParsing(this)));
        ClassModel model = files.parse(read(name));
        boolean callsExit = StreamSupport.stream(model.constantPool().spliterator(), false)
            .anyMatch(entry -> entry instanceof MemberRefEntry member && isExit(member));
        if (!callsExit) {
            return super.findClass(name);
        }

        CodeTransform redirect = (code, element) -> {
            if (element instanceof InvokeInstruction call && isExit(call.method())) {
                code.invokestatic(ClassDesc.of(ToolLoader.class.getName()), "exit", call.typeSymbol());
            } else {
                code.with(element);
            }
        };
        byte[] bytes = files.transformClass(model, ClassTransform.transformingMethodBodies(redirect));
        return defineClass(name, bytes, 0, bytes.length);
    }

    private byte[] read(String name) throws ClassNotFoundException {
        try (InputStream file = getResourceAsStream(name.replace('.', '/') + ".class")) {
            if (file == null) {
                throw new ClassNotFoundException(name);
            }
            return file.readAllBytes();
        } catch (IOException failure) {
            throw new ClassNotFoundException(name, failure);
        }
    }

    private static boolean isExit(MemberRefEntry member) {
        return member.owner().name().equalsString("java/lang/System") && member.name().equalsString("exit");
    }
}
