package labrys.junit;

import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.List;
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
        Files.deleteIfExists(file);
        if (!chosen.isEmpty()) {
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
        if (System.getProperty(FILE_PROPERTY) == null) return;
        Path file = Path.of(System.getProperty(FILE_PROPERTY));
        if (!Files.exists(file)) throw new IOException("labrys: a run does not keep system properties. Repeat the test with its runner");
        try (InputStream in = Files.newInputStream(file)) {
            System.getProperties().load(in);
        }
    }

    /** Returns the options of the inner JVM. */
    List<String> options() { return Files.exists(file) ? List.of("-D" + FILE_PROPERTY + "=" + file) : List.of(); }

    @Override
    public void close() throws IOException { Files.deleteIfExists(file); }
}
