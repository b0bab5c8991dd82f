package labrys;

import java.io.FileOutputStream;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.util.ArrayDeque;
import java.util.Collection;
import java.util.stream.Collectors;

/** Records the operations of a test for `labrys check`. Events are written unbuffered. See docs/recording.md. */
public final class History {
    private final FileOutputStream file;
    private final long start = System.nanoTime();
    /** Idle process IDs of the current thread. */
    private final ThreadLocal<ArrayDeque<Integer>> free = ThreadLocal.withInitial(ArrayDeque::new);
    private int processes;

    /** Starts a history in a new file. */
    public History(String path) throws IOException {
        file = new FileOutputStream(path);
    }

    /** Records the invocation of f. Pass a null key if there is only one object, and a null value if there is no argument. */
    public synchronized Operation operation(String f, Object key, Object value) {
        Integer process = free.get().poll();
        String name = ",\"f\":" + json(f) + (key == null ? "" : ",\"key\":" + json(key));
        Operation operation = new Operation(process == null ? processes++ : process, name);
        operation.record("invoke", value);
        return operation;
    }

    /** An in-flight operation. Only its first completion is recorded. */
    public final class Operation implements AutoCloseable {
        private final int process;
        private final String name;
        private boolean isDone;

        private Operation(int process, String name) {
            this.process = process;
            this.name = name;
        }

        /** Records that the operation succeeded with the given result. */
        public void ok(Object result) { complete("ok", result); }

        /** Records that the operation did not take effect and never will. */
        public void fail() { complete("fail", null); }

        /** Records an unknown outcome, unless ok or fail was called: the operation may still take effect. */
        @Override public void close() { complete("info", null); }

        private void complete(String kind, Object value) {
            synchronized (History.this) {
                if (isDone) return;
                isDone = true;
                record(kind, value);
                if (!kind.equals("info")) free.get().push(process);
            }
        }

        /** The caller must hold the lock, which keeps lines in event order. */
        private void record(String kind, Object value) {
            String event = "{\"time_ns\":" + (System.nanoTime() - start) + ",\"process\":" + process
                + ",\"kind\":\"" + kind + "\"" + name + ",\"value\":" + json(value) + "}\n";
            try {
                file.write(event.getBytes(StandardCharsets.UTF_8));
            } catch (IOException error) {
                throw new UncheckedIOException(error);
            }
        }
    }

    private static String json(Object value) {
        if (value == null || value instanceof Number || value instanceof Boolean) return "" + value;
        if (value instanceof String) {
            return ((String) value).chars()
                .mapToObj(c -> c < ' ' || c == '"' || c == '\\' ? String.format("\\u%04x", c) : "" + (char) c)
                .collect(Collectors.joining("", "\"", "\""));
        }
        if (value instanceof Collection) {
            return ((Collection<?>) value).stream().map(History::json).collect(Collectors.joining(",", "[", "]"));
        }
        throw new IllegalArgumentException("cannot record " + value.getClass().getTypeName() + " " + value
            + ": use a number, String, Boolean or Collection, and for bytes new String(value, UTF_8)");
    }
}
