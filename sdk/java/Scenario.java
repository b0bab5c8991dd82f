import java.io.IOException;
import java.math.BigInteger;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.BiConsumer;
import labrys.History;

/** Records the scenario of tests/e2e/recorders.rs into the working directory. */
public final class Scenario {
    static void scenario() throws IOException {
        History history = new History("scenario.jsonl");
        Object[] values = {
            null, false, 0, "", Long.MAX_VALUE, BigInteger.valueOf(-1).shiftLeft(70), 0.5, Double.NaN, Float.NEGATIVE_INFINITY,
            "\u00e9\ud83d\ude00\"\\\n\1<", new int[0], List.of(1, Arrays.asList(null, "a")),
            Map.of("b", 1, "a", Map.of()), Map.of(1, "a", "1", "b"), Map.of("$set", 1), Set.of(2, 1),
        };
        for (Object value : values) history.operation("write", value, value).ok(value);
        history.operation("add", "n", 1).ok(2);
        try (var op = history.operation("put", "x", "a", Map.of("version", 1, "if_match", "e"))) {
            op.set("etag", "f");
            op.ok("a");
        }
        try (var outer = history.operation("read", "x", null)) {
            var op = history.operation("cas", "x", List.of("a", "b"));
            op.set("version", 2);
            op.fail("precondition-failed");
            outer.ok("a");
        }
        history.operation("write", "x", "c").fail();
        history.operation("write", "x", "d").unknown(List.of("timeout", 5));
        history.operation("write", "x", "never completes");

        History named = new History("named.jsonl");
        for (Object process : List.of("alice", 7, "alice")) named.operation("read", null, null, Map.of("process", process)).close();
    }

    /** Only the second of these parts has a stale read. The first recorder outlives the others. */
    static void parts() throws IOException {
        History first = new History("parts.jsonl");
        History second = new History("./parts.jsonl");
        new History("parts.jsonl");
        first.operation("write", "x", 1).ok(1);
        second.operation("write", "x", 2).ok(2);
        second.operation("write", "x", 3).ok(3);
        second.operation("read", "x", null).ok(2);
        first.operation("read", "x", null).ok(1);
    }

    /** Runs body during a read, and catches the refusal as a careless test would. */
    static void refused(String name, BiConsumer<History, History.Operation> body) throws IOException {
        History history = new History("refused-" + name + ".jsonl");
        try (var op = history.operation("read", null, null)) {
            body.accept(history, op);
        } catch (IllegalArgumentException refusal) {
            return;
        }
        throw new AssertionError(name + " was recorded");
    }

    public static void main(String[] arguments) throws IOException {
        scenario();
        parts();
        Object[] cycle = {null};
        cycle[0] = cycle;
        Map<String, Object> values = Map.of("bytes", List.of(new byte[] {'1'}), "broken-text", "\ud800", "opaque", new Object(), "cycle", cycle);
        for (var entry : values.entrySet()) {
            refused(entry.getKey() + "-argument", (history, op) -> history.operation("write", null, entry.getValue()));
            refused(entry.getKey() + "-result", (history, op) -> op.ok(entry.getValue()));
        }
        refused("reserved-field", (history, op) -> op.set("kind", "ok"));
        refused("second-outcome", (history, op) -> {
            op.fail();
            op.unknown("timeout");
        });
        refused("late-field", (history, op) -> {
            op.ok(null);
            op.set("etag", "e");
        });
        refused("mixed-processes", (history, op) -> history.operation("read", null, null, Map.of("process", 0)));
    }
}
