package labrys.junit;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.IOException;
import java.net.UnixDomainSocketAddress;
import java.nio.channels.Channels;
import java.nio.channels.SocketChannel;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;

/** Makes the calls of docs/control.md. */
final class Control {
    static final int PROTOCOL = 1;
    /** Null outside a run. */
    static final String SOCKET = System.getenv("LABRYS_CONTROL");

    private Control() {}

    /** Makes a call, whose fields are names and values in turn, and returns its result. */
    static Json call(String name, Object... fields) {
        Map<Object, Object> call = new HashMap<>(Map.of("call", name));
        for (int position = 0; position < fields.length; position += 2) call.put(fields[position], fields[position + 1]);
        places(new Throwable()).stream().findFirst().ifPresent(place -> call.put("at", place));
        Json reply;
        try (SocketChannel connection = SocketChannel.open(UnixDomainSocketAddress.of(SOCKET))) {
            Channels.newOutputStream(connection).write((Json.encode(call) + "\n").getBytes(UTF_8));
            String line = new BufferedReader(Channels.newReader(connection, UTF_8)).readLine();
            if (line == null) throw new IOException("it has ended");
            reply = Json.parse(line);
        } catch (IOException error) {
            throw new ClusterException(ClusterException.Kind.REFUSED, "the run does not answer: " + error, error);
        }
        Json error = reply.get("error");
        if (error.isNull()) return reply.get("ok");
        ClusterException.Kind kind = ClusterException.Kind.valueOf(error.get("kind").text().toUpperCase(Locale.ROOT));
        throw new ClusterException(kind, error.get("message").text(), null);
    }

    /** Returns the user's lines on a stack as `FILE:LINE`, from the test's method inwards. */
    static List<String> places(Throwable thrown) {
        List<String> places = new ArrayList<>();
        for (StackTraceElement frame : usersFrames(thrown)) {
            String type = frame.getClassName();
            String directory = type.substring(0, type.lastIndexOf('.') + 1).replace('.', '/');
            places.add(0, directory + frame.getFileName() + ":" + frame.getLineNumber());
        }
        return places;
    }

    /** Returns the frames that belong neither to the JDK, nor to JUnit, nor to this library. */
    static List<StackTraceElement> usersFrames(Throwable thrown) {
        List<StackTraceElement> frames = new ArrayList<>(List.of(thrown.getStackTrace()));
        List<String> others = List.of("java.", "jdk.", "sun.", "org.junit.", "labrys.junit.");
        frames.removeIf(frame -> others.stream().anyMatch(frame.getClassName()::startsWith));
        return frames;
    }
}
