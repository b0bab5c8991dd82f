package labrys.junit;

import static labrys.junit.Control.call;
import static org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder.request;

import java.io.IOException;
import java.io.PrintWriter;
import java.io.StringWriter;
import java.lang.reflect.Method;
import java.util.Arrays;
import java.util.Collections;
import java.util.IdentityHashMap;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.Timer;
import java.util.TimerTask;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.engine.UniqueId;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.launcher.TestExecutionListener;
import org.junit.platform.launcher.TestIdentifier;
import org.junit.platform.launcher.core.LauncherConfig;
import org.junit.platform.launcher.core.LauncherFactory;
import org.opentest4j.TestAbortedException;

/** The JVM inside a run. It executes the tests whose IDs are its arguments, and tells Labrys how each has ended. */
final class Inside implements TestExecutionListener {
    /** More of a message or a stack trace would be read by nobody, and could exceed the limit of a call. */
    private static final int MAX_TEXT_CHARS = 1_000_000;
    private static final Timer TIMER = new Timer(true);

    private static Json greeting;
    private static TimerTask watchdog;
    /** The test that is running, or null. */
    private static String current;
    private static boolean isMember;

    public static void main(String[] ids) throws IOException {
        UsersProperties.load();
        greeting = call("hello", "protocol", Control.PROTOCOL);
        watch(greeting.get("time_left_ms").number());
        var selected = request().selectors(Arrays.stream(ids).map(DiscoverySelectors::selectUniqueId).toList());
        selected.configurationParameter("junit.jupiter.execution.parallel.enabled", "false");
        // Reports are the job of the outer JVM.
        var withoutReports = LauncherConfig.builder().enableTestExecutionListenerAutoRegistration(false).build();
        LauncherFactory.create(withoutReports).execute(selected.build(), new Inside());
        // A client may have left threads.
        System.exit(0);
    }

    static Cluster cluster() { return new Cluster(greeting.get("seed").number(), greeting.get("timeout_ms").number()); }

    /** Returns a name such as `db.ReadTest#stale(int)[2]`, which is the same in both JVMs. */
    static String nameOf(ExtensionContext context) {
        String name = context.getRequiredTestClass().getName();
        Optional<Method> method = context.getTestMethod();
        if (method.isEmpty()) return name;
        var others = Arrays.stream(method.get().getParameterTypes()).filter(type -> type != Cluster.class).map(Class::getSimpleName).toList();
        name += "#" + method.get().getName() + (others.isEmpty() ? "" : "(" + String.join(", ", others) + ")");
        String last = UniqueId.parse(context.getUniqueId()).getLastSegment().getValue();
        return last.startsWith("#") ? name + "[" + last.substring(1) + "]" : name;
    }

    /** Returns a hash of the name that shows a test's arguments, without the identities of objects and the order within a set. */
    static String labelOf(String displayName) {
        String[] words = displayName.replaceAll("(@|\\$\\$Lambda|/0x)[0-9a-f$]*", "").split("[\\s,\\[\\]{}]+");
        Arrays.sort(words);
        return Integer.toHexString(Arrays.hashCode(words));
    }

    /** Begins a test, or aborts it if it is not for this cluster. */
    static void begin(ExtensionContext test, Optional<ExtensionContext> group) {
        if (!nameOf(group.orElse(test)).equals(greeting.get("test").text())) throw new TestAbortedException();
        isMember = group.isPresent();
        if (isMember) {
            if (!call("begin-test", "name", nameOf(test)).isTrue()) throw new TestAbortedException();
            watch(greeting.get("time_limit_ms").number());
        }
        current = test.getUniqueId();
    }

    @Override
    public void executionFinished(TestIdentifier ended, TestExecutionResult result) {
        // A channel closes if its thread has been interrupted.
        Thread.interrupted();
        boolean isCurrent = ended.getUniqueId().equals(current);
        Throwable thrown = result.getThrowable().orElse(null);
        if (result.getStatus() == TestExecutionResult.Status.FAILED) {
            String kind = thrown instanceof AssertionError ? Outcome.FAILED : Outcome.ERROR;
            var failure = Map.of("error", thrown.getClass().getSimpleName(), "message", cut(thrown.toString()), "stack", Control.places(thrown));
            call("finish", "failure", failure, "report", Map.of("kind", kind, "text", trace(thrown)));
        } else if (thrown != null && (isCurrent || ended.isContainer())) {
            call("finish", "report", Map.of("kind", Outcome.ABORTED, "text", cut(String.valueOf(thrown.getMessage()))));
        } else if (isCurrent) {
            call("finish", "report", Map.of("kind", Outcome.PASSED, "label", labelOf(ended.getDisplayName())));
        }
        if (isCurrent && isMember) {
            watchdog.cancel();
            call("end-test");
            watch(greeting.get("time_limit_ms").number());
        }
    }

    private static String trace(Throwable thrown) {
        Set<Throwable> seen = Collections.newSetFromMap(new IdentityHashMap<>());
        for (Throwable cause = thrown; cause != null && seen.add(cause); cause = cause.getCause()) {
            cause.setStackTrace(Control.usersFrames(cause).toArray(StackTraceElement[]::new));
        }
        StringWriter text = new StringWriter();
        thrown.printStackTrace(new PrintWriter(text));
        return cut(text.toString());
    }

    private static String cut(String text) { return text.substring(0, Math.min(text.length(), MAX_TEXT_CHARS)); }

    /** Prints the stack of this thread after a time, unless this is called again. */
    private static void watch(long timeLeftMs) {
        if (watchdog != null) watchdog.cancel();
        Thread watched = Thread.currentThread();
        watchdog = new TimerTask() {
            @Override
            public void run() {
                System.err.println("The test has run out of time in:");
                for (StackTraceElement frame : watched.getStackTrace()) {
                    if (frame.getClassName().startsWith("org.junit.platform.")) break;
                    System.err.println("\tat " + frame);
                }
            }
        };
        TIMER.schedule(watchdog, timeLeftMs);
    }
}
