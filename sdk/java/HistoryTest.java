import java.nio.file.Files;
import java.nio.file.Path;
import java.util.concurrent.TimeoutException;
import labrys.History;

/** Records correct and broken registers. `labrys` must be in `PATH`. */
public final class HistoryTest {
    /** A register behind a lossy network. If it is stale, reads never see writes. */
    static final class Register {
        final boolean isStale;
        volatile Integer value;

        Register(boolean isStale) {
            this.isStale = isStale;
        }

        void write(int value) throws TimeoutException {
            if (value % 10 == 3) throw new TimeoutException("the request was lost");
            this.value = value;
            if (value % 10 == 6) throw new TimeoutException("the reply was lost");
        }

        Integer read() {
            return isStale ? null : value;
        }
    }

    interface Recording {
        void record(History history) throws Exception;
    }

    static void writeAndRead(History history, Register register, int first) {
        for (int value = first; value < first + 10; value++) {
            try (var op = history.operation("write", "x", value)) {
                register.write(value);
                op.ok(value);
            } catch (TimeoutException lost) {
                // The outcome is unknown.
            }
            try (var op = history.operation("read", "x", null)) {
                op.ok(register.read());
            }
        }
    }

    static void use(History history, Register register) throws InterruptedException {
        Thread[] threads = new Thread[4];
        for (int number = 0; number < threads.length; number++) {
            int first = 10 * number;
            threads[number] = new Thread(() -> writeAndRead(history, register, first));
            threads[number].start();
        }
        for (Thread thread : threads) thread.join();
    }

    static void expect(int code, String what, Recording recording) throws Exception {
        Path file = Files.createTempFile("history", ".jsonl");
        try {
            recording.record(new History(file.toString()));
            int found = new ProcessBuilder("labrys", "check", file.toString()).inheritIO().start().waitFor();
            if (found != code) throw new AssertionError(what + ": exit code " + found + " instead of " + code);
        } finally {
            Files.delete(file);
            Files.delete(file.resolveSibling("." + file.getFileName() + ".parts"));
        }
    }

    public static void main(String[] arguments) throws Exception {
        expect(0, "a correct register", history -> use(history, new Register(false)));
        expect(1, "a stale register", history -> use(history, new Register(true)));
        expect(1, "a failed write that is visible", history -> {
            history.operation("write", "x \"\\\n", 1).fail();
            history.operation("read", "x \"\\\n", null).ok(1);
        });
    }
}
