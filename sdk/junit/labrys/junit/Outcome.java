package labrys.junit;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.File;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.lang.management.ManagementFactory;
import java.net.URISyntaxException;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.opentest4j.TestAbortedException;

/** What `labrys own-test` says about a test, or about tests that share a cluster. */
record Outcome(Json json) {
    // The kinds of the report with which the inner JVM finishes a test.
    static final String PASSED = "passed";
    static final String ABORTED = "aborted";
    static final String FAILED = "failed";
    static final String ERROR = "error";

    /** A class of each jar that the inner JVM needs, and that a build tool may keep out of the tests' class path. */
    private static final List<String> PLATFORM = List.of(
        "org.junit.platform.launcher.Launcher", "org.junit.platform.engine.TestEngine", "org.junit.platform.commons.JUnitException",
        "org.junit.jupiter.engine.JupiterTestEngine", "org.junit.jupiter.api.Test", "org.opentest4j.TestAbortedException");
    /** The switches, as properties and as variables. */
    private static final Map<String, String> SWITCHES =
        Map.of("labrys.sim", "LABRYS_SIM", "labrys.seed", "LABRYS_SEED", "labrys.seeds", "LABRYS_SEEDS", "labrys.date", "LABRYS_DATE");
    /** The properties of the runners. Many differ from one start to the next, which a simulated run must not. */
    private static final String RUNNERS_PROPERTIES = "(surefire|maven|env|org\\.gradle|idea|labrys|guice|library|classworlds|picocli)\\..*"
        + "|basedir|localRepository|test|java\\.io\\.tmpdir|java\\.security\\.manager";
    /** Those that a JVM sets itself, unless they are among its options. */
    private static final String JDK_PROPERTIES = "(java|jdk|sun|os|user|file|path|line|native|stdin|stdout|stderr)\\..*";
    /** Those that it reads as it starts, and that must therefore be in its command. None is a secret. */
    private static final String START_PROPERTIES = "[\\w.]*\\.encoding|user\\.(timezone|language|country|variant|home)|jdk\\..*"
        + "|java\\.(library\\.path|net\\.prefer.*|security\\.(egd|properties)|locale\\.providers|system\\.class\\.loader)";
    /** JUnit's settings after `junit.jupiter.` that change what a test does. An extension cannot list those that are set. */
    private static final String SETTINGS = "conditions.deactivate extensions.autodetection.enabled extensions.autodetection.include "
        + "extensions.autodetection.exclude testinstance.lifecycle.default testmethod.order.default testclass.order.default "
        + "execution.order.random.seed displayname.generator.default params.displayname.default execution.timeout.mode "
        + "execution.timeout.thread.mode.default execution.timeout.default execution.timeout.testable.method.default "
        + "execution.timeout.test.method.default execution.timeout.testtemplate.method.default execution.timeout.lifecycle.method.default";

    /** Runs the tests with these IDs, which are `scope` or lie within it. */
    static Outcome of(ExtensionContext scope, List<String> ids, Map<String, Object> keys) {
        try (UsersProperties properties = UsersProperties.save(Inside.nameOf(scope), Outcome::isUsers)) {
            List<String> command = java(scope.getRequiredTestClass());
            command.addAll(properties.options());
            for (String setting : SETTINGS.split(" ")) {
                String name = "junit.jupiter." + setting;
                scope.getConfigurationParameter(name).ifPresent(value -> command.add("-D" + name + "=" + value));
            }
            command.add(Inside.class.getName());
            command.addAll(ids);
            Map<String, Object> request = Map.of(
                "protocol", Control.PROTOCOL, "name", Inside.nameOf(scope), "options", keys, "command", command,
                "repeat", repeat(scope), "is_live", true);
            ProcessBuilder labrys = new ProcessBuilder("labrys", "own-test", Json.encode(request));
            SWITCHES.forEach((property, variable) -> scope.getConfigurationParameter(property).ifPresent(
                value -> labrys.environment().put(variable, Map.of("true", "1", "false", "0").getOrDefault(value, value))));
            Json json = Json.parse(outputOf(labrys));
            if (!json.get("was_live").isTrue()) System.out.print(json.get("output").text());
            return new Outcome(json);
        } catch (IOException error) {
            throw new UncheckedIOException("labrys: " + error.getMessage(), error);
        }
    }

    /** Returns whether the inner JVM lacks a property that the user has set. */
    private static boolean isUsers(String name) {
        if (name.matches(RUNNERS_PROPERTIES + "|" + START_PROPERTIES)) return false;
        var options = ManagementFactory.getRuntimeMXBean().getInputArguments();
        return !name.matches(JDK_PROPERTIES) || options.stream().anyMatch(option -> option.startsWith("-D" + name + "="));
    }

    /** Ends a test as it has ended inside. */
    void passOn(ExtensionContext context) {
        String test = Inside.nameOf(context);
        Json ended = json.get("tests").list().stream().filter(member -> member.get("name").text().equals(test)).findAny().orElse(json);
        Json report = ended.get("report");
        String kind = report.isNull() ? "" : report.get("kind").text();
        String message = ended.get("message").text();
        if (kind.equals(FAILED)) throw withoutStack(new AssertionError(report.get("text").text() + message));
        if (kind.equals(ERROR)) throw withoutStack(new RuntimeException(report.get("text").text() + message));
        if (!message.isEmpty()) throw withoutStack(new AssertionError(message));
        if (kind.equals(ABORTED)) throw new TestAbortedException(report.get("text").text());
        if (!kind.equals(PASSED)) throw withoutStack(new AssertionError("labrys: the test has not run on the cluster"));
        if (!report.get("label").isNull() && !report.get("label").text().equals(Inside.labelOf(context.getDisplayName()))) {
            String advice = "List the cases in a fixed order. If an argument is random, leave it out of the name with `Named.of`";
            throw withoutStack(new AssertionError("labrys: the test had other arguments on the cluster. " + advice));
        }
    }

    /** The stack that matters is in the message. */
    private static <T extends Throwable> T withoutStack(T thrown) {
        thrown.setStackTrace(new StackTraceElement[0]);
        return thrown;
    }

    private static String outputOf(ProcessBuilder labrys) throws IOException {
        Process process;
        try {
            process = labrys.redirectInput(new File("/dev/null")).start();
        } catch (IOException missing) {
            throw new IOException("cannot start `labrys`. Install it, or add it to PATH", missing);
        }
        try {
            // Runners capture System.out, and use the real streams for themselves.
            FutureTask<Long> live = new FutureTask<>(() -> process.getErrorStream().transferTo(System.out));
            FutureTask<byte[]> result = new FutureTask<>(process.getInputStream()::readAllBytes);
            new Thread(result).start();
            live.run();
            String printed = new String(result.get(), UTF_8);
            if (printed.isEmpty()) throw new IOException("`labrys own-test` has no result. Update labrys");
            return printed;
        } catch (InterruptedException | ExecutionException error) {
            throw new IOException("`labrys own-test` was interrupted", error);
        } finally {
            process.destroy();
        }
    }

    /** Returns the command of a JVM with the user's options and classes. */
    private static List<String> java(Class<?> test) {
        List<String> command = new ArrayList<>(List.of(Path.of(System.getProperty("java.home"), "bin", "java").toString()));
        // A test is short, so a quick start matters most.
        command.addAll(List.of("-XX:TieredStopAtLevel=1", "-XX:-UsePerfData"));
        for (String option : ManagementFactory.getRuntimeMXBean().getInputArguments()) {
            // The port of a debugger could not be reached in there.
            if (option.startsWith("-D") ? option.matches("-D(" + START_PROPERTIES + ")=.*") : !option.contains("jdwp")) command.add(option);
        }
        command.addAll(List.of("-cp", String.join(File.pathSeparator, classPath(test))));
        return command;
    }

    private static Set<String> classPath(Class<?> test) {
        Set<Path> paths = new LinkedHashSet<>();
        for (ClassLoader loader = test.getClassLoader(); loader != null; loader = loader.getParent()) {
            if (loader instanceof URLClassLoader urls) List.of(urls.getURLs()).forEach(url -> paths.add(pathOf(url)));
        }
        for (String property : List.of("jdk.module.path", "java.class.path")) {
            for (String entry : System.getProperty(property, "").split(File.pathSeparator)) {
                if (!entry.isEmpty()) paths.add(Path.of(entry));
            }
        }
        for (String name : PLATFORM) {
            try {
                paths.add(pathOf(Class.forName(name, false, test.getClassLoader()).getProtectionDomain().getCodeSource().getLocation()));
            } catch (ClassNotFoundException missing) {
                throw new IllegalStateException("labrys: " + name + " is missing. Add junit-platform-launcher to the tests' dependencies");
            }
        }
        // The simulator shows the project at another path.
        Path here = Path.of("").toAbsolutePath();
        Set<String> entries = new LinkedHashSet<>();
        paths.forEach(path -> entries.add(path.startsWith(here) ? "./" + here.relativize(path) : path.toString()));
        return entries;
    }

    private static Path pathOf(URL url) {
        try {
            return Path.of(url.toURI());
        } catch (URISyntaxException malformed) {
            return Path.of(url.getPath());
        }
    }

    /** Returns the command of the user's runner that executes only `scope`. */
    private static List<String> repeat(ExtensionContext scope) {
        String type = scope.getRequiredTestClass().getName();
        String method = scope.getTestMethod().map(found -> "#" + found.getName()).orElse("");
        if (System.getProperty("org.gradle.test.worker") != null) {
            String gradle = Files.exists(Path.of("gradlew")) ? "./gradlew" : "gradle";
            return List.of(gradle, "test", "--rerun", "--tests", type + method.replace('#', '.'));
        }
        if (System.getProperty("surefire.test.class.path") != null) return List.of("mvn", "test", "-Dtest=" + type + method);
        List<String> command = new ArrayList<>(List.of("java", "-cp", String.join(File.pathSeparator, classPath(scope.getRequiredTestClass()))));
        command.add("org.junit.platform.console.ConsoleLauncher");
        var parameters = scope.getTestMethod().stream().flatMap(found -> List.of(found.getParameterTypes()).stream()).map(Class::getName).toList();
        command.add(method.isEmpty() ? "--select-class=" + type : "--select-method=" + type + method + "(" + String.join(",", parameters) + ")");
        return command;
    }
}
