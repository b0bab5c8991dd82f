package labrys.junit;

import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.Properties;
import java.util.function.Predicate;

/** Takes system properties to the inner JVM. They may be secrets, so they are not in its command, which a run records. */
record UsersProperties(Path file) implements AutoCloseable {
    private static final String FILE_PROPERTY = "labrys.properties";

    /** Writes them, if there are any, to a file for the user alone. Its name is fixed, or it would change a simulated run. */
    static UsersProperties save(String test, Predicate<String> isUsers) throws IOException {
        Path file = Path.of(".labrys-%08x.properties".formatted(test.hashCode()));
        Properties chosen = new Properties();
        System.getProperties().stringPropertyNames().stream().filter(isUsers).forEach(name -> chosen.put(name, System.getProperty(name)));
        if (!chosen.isEmpty()) {
            Files.deleteIfExists(file);
            Files.createFile(file, PosixFilePermissions.asFileAttribute(PosixFilePermissions.fromString("rw-------")));
            file.toFile().deleteOnExit();
            try (OutputStream out = Files.newOutputStream(file)) {
                chosen.store(out, null);
            }
        }
        return new UsersProperties(file);
    }

    /** Sets them in the inner JVM. */
    static void load() throws IOException {
        Path file = Path.of(System.getProperty(FILE_PROPERTY));
        if (!Files.exists(file)) return;
        try (InputStream in = Files.newInputStream(file)) {
            System.getProperties().load(in);
        }
    }

    String option() { return "-D" + FILE_PROPERTY + "=" + file; }

    @Override
    public void close() throws IOException { Files.deleteIfExists(file); }
}
