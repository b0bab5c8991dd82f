package labrys;

import static java.util.stream.Collectors.joining;

import java.io.File;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.lang.management.ManagementFactory;
import java.lang.reflect.Array;
import java.math.BigInteger;
import java.nio.charset.StandardCharsets;
import java.nio.file.FileAlreadyExistsException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.locks.LockSupport;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.IntStream;

/**
 * Records the operations of a test for `labrys check`. Events are written unbuffered. See docs/recording.md.
 *
 * <p>What cannot be recorded throws an IllegalArgumentException. It also marks the file as incomplete, in case the test catches that.
 */
public final class History {
    private static final Set<String> RESERVED =
        Set.of("index", "time_ns", "process", "kind", "f", "key", "value", "error", "labrys-history", "labrys-part");
    private static final Set<Class<?>> LITERALS =
        Set.of(Boolean.class, Byte.class, Short.class, Integer.class, Long.class, BigInteger.class);
    private static final Pattern COUNTER_UPDATE = Pattern.compile("(?i)add|incr|increment|decr|decrement");
    private static final int MAX_DEPTH = 100;

    private final FileOutputStream file;
    private final int part;
    private boolean hasEvents;
    /** If Labrys runs this test, the copy that it checks; otherwise null. */
    private final FileOutputStream copy;
    private final long start = System.nanoTime();
    /** Idle process IDs of the current thread. */
    private final ThreadLocal<ArrayDeque<Object>> free = ThreadLocal.withInitial(ArrayDeque::new);
    private int processes;
    private boolean hasNamedProcesses;

    /** The first history of a test run replaces the file. Each further one adds a separate part, which is a history by itself. */
    public History(String path) throws IOException {
        file = new FileOutputStream(path, true);
        part = Parts.begin(new File(path).getCanonicalFile().toPath());
        String directory = System.getenv("LABRYS_HISTORIES");
        copy = directory == null ? null : new FileOutputStream(File.createTempFile("history-", ".jsonl", new File(directory)));
    }

    /** Records the invocation of f. Pass a null key if there is only one object, and a null value if there is no argument. */
    public Operation operation(String f, Object key, Object value) {
        return operation(f, key, value, Map.of());
    }

    /** Records an invocation with extra fields. The field "process" names the client; by default, Labrys assigns numbers. */
    public synchronized Operation operation(String f, Object key, Object value, Map<String, ?> fields) {
        return new Operation(f, key, value, fields);
    }

    /** An in-flight operation. */
    public final class Operation implements AutoCloseable {
        private final String f;
        private final Object process;
        /** The members that both events have. */
        private final String head;
        /** Of the invoking thread, although another may complete the operation. */
        private final ArrayDeque<Object> idle = free.get();
        /** The encoded extra fields of the next event. */
        private final Map<String, String> fields = new TreeMap<>();
        private boolean isDone;

        private Operation(String f, Object key, Object value, Map<String, ?> extra) {
            this.f = f;
            Object named = extra.get("process");
            hasNamedProcesses |= named != null;
            if (named == null && idle.isEmpty()) idle.push(processes++);
            if (hasNamedProcesses && processes > 0) throw refuse("either every operation names its process, or none does");
            process = named == null ? idle.pop() : named;
            head = "\"process\":" + encode(process) + ",\"f\":" + encode(f) + (key == null ? "" : ",\"key\":" + encode(key));
            extra.forEach((name, field) -> {
                if (!"process".equals(name)) set(name, field);
            });
            record("invoke", value, null);
        }

        /** Adds an extra field to the result. Call it before ok, fail or unknown. */
        public void set(String name, Object value) {
            synchronized (History.this) {
                if (isDone) throw refuse("it already has an outcome");
                if (name == null || RESERVED.contains(name) || name.startsWith("$")) {
                    throw refuse("\"" + name + "\" cannot be the name of an extra field");
                }
                fields.put(encode(name), encode(value));
            }
        }

        /** Records that the operation succeeded with the given result. */
        public void ok(Object result) { complete("ok", result, null); }

        /** Records that the operation did not take effect and never will. */
        public void fail() { fail(null); }

        /** Records a failure with its reason: an exception, or a value such as "precondition-failed". */
        public void fail(Object error) { complete("fail", null, error); }

        /** Records that the operation may have taken effect or may do so later, e.g. after a timeout. */
        public void unknown() { unknown(null); }

        /** Records an unknown outcome with its reason: an exception, or a value such as "timeout". */
        public void unknown(Object error) { complete("info", null, error); }

        /** Records an unknown outcome, unless the operation already has one. */
        @Override public void close() {
            synchronized (History.this) {
                if (!isDone) unknown();
            }
        }

        private void complete(String kind, Object value, Object error) {
            synchronized (History.this) {
                if (isDone) throw refuse("it already has an outcome");
                isDone = true;
                // In "value", a total that equals the argument would pass for no result.
                if (value instanceof Number && COUNTER_UPDATE.matcher(f).matches() && !fields.containsKey(encode("result"))) {
                    fields.put(encode("result"), encode(value));
                    value = null;
                }
                record(kind, value, error instanceof Throwable ? wellFormed(error.toString()) : error);
                // An operation with an unknown outcome keeps its process forever.
                if (!kind.equals("info") && !hasNamedProcesses) idle.push(process);
            }
        }

        private void record(String kind, Object value, Object error) {
            String reason = error == null ? "" : ",\"error\":" + encode(error);
            String extra = fields.entrySet().stream().map(field -> "," + field.getKey() + ":" + field.getValue()).collect(joining());
            fields.clear();
            write("\"kind\":\"" + kind + "\"," + head + ",\"value\":" + encode(value) + reason + extra);
        }

        private String encode(Object value) {
            try {
                return json(value, 0);
            } catch (RuntimeException problem) {
                throw refuse(problem.getMessage());
            }
        }

        private IllegalArgumentException refuse(String problem) {
            String message = wellFormed("cannot record " + f + ": " + problem);
            write("\"$lost\":" + json(message, 0));
            return new IllegalArgumentException(message);
        }
    }

    /**
     * Gives each recorder of a test run its own part of a file, in whichever process it is.
     *
     * <p>A hidden file beside the history has a line for each part, which names the run of its recorder. The history is replaced once all
     * those runs have ended. The recorders for other languages use the same file.
     */
    private static final class Parts {
        /** A recorder holds the lock for some milliseconds. After 10 s, it must have been killed. */
        private static final int LOCK_ATTEMPTS = 2000;
        private static final long LOCK_PAUSE_NS = 5_000_000;
        /** Test runners set these for their tests, and so for all that a test starts. */
        private static final List<String> MARKS = List.of("PYTEST_CURRENT_TEST", "NODE_TEST_CONTEXT", "JEST_WORKER_ID", "VITEST");
        /** For pipes and the like, which keep nothing. */
        private static final Map<Path, Integer> OF_DEVICE = new HashMap<>();

        /** Returns the number of a new part of the file at a real path. Empties the file if it is from an earlier run. */
        static synchronized int begin(Path path) throws IOException {
            if (!Files.isRegularFile(path)) return OF_DEVICE.merge(path, 1, Integer::sum);
            String run = thisRun();
            Path register = path.resolveSibling("." + path.getFileName() + ".parts");
            Path lock = Path.of(register + ".lock");
            for (int attempt = 0; attempt < LOCK_ATTEMPTS; attempt++) {
                try {
                    Files.createDirectory(lock);
                    break;
                } catch (FileAlreadyExistsException held) {
                    LockSupport.parkNanos(LOCK_PAUSE_NS);
                }
            }
            try {
                List<String> runs = new ArrayList<>(Files.exists(register) ? Files.readAllLines(register) : List.of());
                if (runs.isEmpty() || !(runs.contains(run) || hasChangedMeanwhile(path) || runs.stream().anyMatch(Parts::isRunning))) {
                    new FileOutputStream(path.toFile()).close();
                    runs.clear();
                }
                runs.add(run);
                Files.writeString(register, String.join("\n", runs) + "\n");
                return runs.size();
            } finally {
                Files.deleteIfExists(lock);
            }
        }

        /** Workers that a daemon starts side by side have no run in common. */
        private static boolean hasChangedMeanwhile(Path path) throws IOException {
            long changedAt = Files.getLastModifiedTime(path).toMillis();
            long startedAt = ManagementFactory.getRuntimeMXBean().getStartTime();
            return Files.size(path) > 0 && startedAt < changedAt && changedAt <= System.currentTimeMillis();
        }

        /** Names the test run to which this process belongs. */
        private static String thisRun() {
            String named = System.getenv("LABRYS_TEST_RUN");
            if (named != null && !named.isEmpty()) return named;
            String directory = System.getenv("LABRYS_HISTORIES");
            if (directory != null) return "0 " + directory;
            // Gradle's daemon serves many runs.
            if (System.getProperty("org.gradle.test.worker") != null) return nameOf(ProcessHandle.current());
            return nameOf(nearestRunner().map(Parts::outermostOf).orElseGet(Parts::outermostJvm));
        }

        /** Returns the nearest ancestor that is `go`, or has set a mark. */
        private static Optional<ProcessHandle> nearestRunner() {
            Optional<ProcessHandle> process = ProcessHandle.current().parent();
            while (process.isPresent() && !process.get().info().command().orElse("").endsWith("/go") && !hasSetMark(process.get())) {
                process = process.get().parent();
            }
            return process;
        }

        /** Returns whether that process began with other marks than this one has. */
        private static boolean hasSetMark(ProcessHandle process) {
            Map<String, String> initial = new HashMap<>();
            try {
                byte[] entries = Files.readAllBytes(Path.of("/proc/" + process.pid() + "/environ"));
                for (String entry : new String(entries, StandardCharsets.UTF_8).split("\0")) {
                    String[] pair = entry.split("=", 2);
                    if (pair.length == 2) initial.put(pair[0], pair[1]);
                }
            } catch (IOException unreadable) {
                return false;
            }
            return MARKS.stream().anyMatch(name -> !initial.getOrDefault(name, "").equals(System.getenv().getOrDefault(name, "")));
        }

        /** Returns the outermost process of this program, such as the Maven that has forked it. */
        private static ProcessHandle outermostJvm() {
            ProcessHandle current = ProcessHandle.current();
            if (System.getProperty("sun.java.command", "").matches("(?s).*(surefirebooter|surefire\\.booter).*")) {
                // Maven starts a fork through a shell, and may itself run on another JDK.
                Optional<ProcessHandle> parent = current.parent();
                if (parent.filter(Parts::isJava).isEmpty()) parent = parent.flatMap(ProcessHandle::parent);
                return parent.filter(Parts::isJava).orElse(current);
            }
            return outermostOf(current);
        }

        /** Returns the outermost process of the same program, with no other in between. */
        private static ProcessHandle outermostOf(ProcessHandle process) {
            Optional<String> program = process.info().command();
            Optional<ProcessHandle> parent = process.parent().filter(other -> program.isPresent() && other.info().command().equals(program));
            return parent.map(Parts::outermostOf).orElse(process);
        }

        private static boolean isJava(ProcessHandle process) {
            return process.info().command().filter(command -> command.matches(".*[/\\\\]java(\\.exe)?")).isPresent();
        }

        private static boolean isRunning(String run) {
            String pid = run.split(" ")[0];
            Optional<ProcessHandle> process = pid.matches("[1-9][0-9]{0,9}") ? ProcessHandle.of(Long.parseLong(pid)) : Optional.empty();
            // A process that has ended has no command, even if nobody has waited for it.
            return process.filter(found -> found.info().command().isPresent() && nameOf(found).equals(run)).isPresent();
        }

        /** Returns the ID and the start of a process, because an ID alone may be used again. */
        private static String nameOf(ProcessHandle process) {
            try {
                String stat = new String(Files.readAllBytes(Path.of("/proc/" + process.pid() + "/stat")), StandardCharsets.ISO_8859_1);
                String[] fields = stat.substring(stat.lastIndexOf(')') + 2).split(" "); // From the third on; see proc(5).
                return process.pid() + " " + fields[19];
            } catch (IOException notLinux) {
                return process.pid() + " " + process.info().startInstant().map(Object::toString).orElse("");
            }
        }
    }

    /** The caller must hold the lock, which keeps lines in event order. */
    private void write(String members) {
        if (part > 1) members += ",\"labrys-part\":" + part;
        if (!hasEvents) members += ",\"labrys-history\":2";
        hasEvents = true;
        try {
            byte[] line = ("{\"time_ns\":" + (System.nanoTime() - start) + "," + members + "}\n").getBytes(StandardCharsets.UTF_8);
            file.write(line);
            if (copy != null) copy.write(line);
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    /** Replaces each half of a surrogate pair that lacks its other half. */
    private static String wellFormed(String text) {
        return new String(text.getBytes(StandardCharsets.UTF_8), StandardCharsets.UTF_8);
    }

    /** Returns value in the `jsonl` format of docs/formats.md. */
    private static String json(Object value, int depth) {
        if (depth > MAX_DEPTH) throw new IllegalArgumentException("a value contains itself, or is nested too deeply");
        if (value == null || LITERALS.contains(value.getClass())) return String.valueOf(value);
        if (value instanceof Double || value instanceof Float) {
            return Double.isFinite(((Number) value).doubleValue()) ? value.toString() : "{\"$float\":\"" + value + "\"}";
        }
        if (value instanceof String) return quote((String) value);
        if (value instanceof Map) return entries((Map<?, ?>) value, depth);
        if (value instanceof Set) {
            return ((Set<?>) value).stream().map(element -> json(element, depth + 1)).sorted().collect(joining(",", "{\"$set\":[", "]}"));
        }
        if (value instanceof Collection) {
            return ((Collection<?>) value).stream().map(element -> json(element, depth + 1)).collect(joining(",", "[", "]"));
        }
        if (value.getClass().isArray() && !(value instanceof byte[])) {
            return IntStream.range(0, Array.getLength(value))
                .mapToObj(position -> json(Array.get(value, position), depth + 1))
                .collect(joining(",", "[", "]"));
        }
        throw new IllegalArgumentException("a value has the type " + value.getClass().getTypeName()
            + ". Use a Boolean, an integer, a Double, a String, a Collection or a Map, and for bytes new String(value, UTF_8)");
    }

    private static String entries(Map<?, ?> map, int depth) {
        List<String[]> pairs = map.entrySet().stream()
            .map(entry -> new String[] {json(entry.getKey(), depth + 1), json(entry.getValue(), depth + 1)})
            .sorted(Comparator.comparing((String[] pair) -> pair[0]))
            .collect(Collectors.toList());
        if (pairs.stream().allMatch(pair -> pair[0].startsWith("\"") && !pair[0].startsWith("\"$"))) {
            return pairs.stream().map(pair -> pair[0] + ":" + pair[1]).collect(joining(",", "{", "}"));
        }
        return pairs.stream().map(pair -> "[" + pair[0] + "," + pair[1] + "]").collect(joining(",", "{\"$map\":[", "]}"));
    }

    private static String quote(String text) {
        if (!wellFormed(text).equals(text)) throw new IllegalArgumentException("\"" + text + "\" has half of a surrogate pair");
        StringBuilder out = new StringBuilder("\"");
        for (char character : text.toCharArray()) {
            if (character == '"' || character == '\\') out.append('\\').append(character);
            else if (character == '\n') out.append("\\n");
            else if (character < ' ') out.append(String.format("\\u%04x", (int) character));
            else out.append(character);
        }
        return out.append('"').toString();
    }
}
