package labrys.junit;

import java.nio.file.Path;
import java.util.Map;

/**
 * What does not change about a node.
 *
 * @param name such as "n1"
 * @param host its IP address
 * @param port its client port
 * @param address `host:port`
 * @param role empty in a system without roles
 * @param group its replication group; empty in a system without roles
 * @param data its data directory
 * @param variables the values of the description's variables
 */
public record Node(
    String name, String host, int port, String address, String role, String group, Path data, Map<String, String> variables
) {
    /** The state of a node's process. A spare or a removed node is absent. */
    public enum State { RUNNING, PAUSED, DOWN, ABSENT }

    /** Returns the node's name. */
    @Override
    public String toString() { return name; }
}
