package labrys.junit;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;

/** How nodes start, this time and later. */
public final class Changes {
    /** The fields of the call `start`, as names and values in turn. */
    final List<Object> fields = new ArrayList<>();

    /** Changes nothing yet. */
    public Changes() {}

    /** Adds arguments after the description's. */
    public Changes arguments(String... arguments) { return with("arguments", List.of(arguments)); }

    /** Replaces the description's program and arguments. */
    public Changes command(String... command) { return with("command", List.of(command)); }

    /** Adds variables to the environment. */
    public Changes environment(Map<String, String> variables) { return with("environment", variables); }

    /** Switches the nodes to their other version, as in an `upgrade`. */
    public Changes otherVersion() { return with("other_version", true); }

    /** Lets the start return before the nodes are ready. */
    public Changes noWait() { return with("wait", false); }

    private Changes with(String name, Object value) {
        fields.addAll(List.of(name, value));
        return this;
    }
}
