package labrys.junit;

import static labrys.junit.Control.call;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Stream;
import labrys.History;

/**
 * The running cluster of a test. A call returns once its effect is verified, or throws a {@link ClusterException}. Threads can share it.
 * See docs/own-tests.md.
 */
public final class Cluster {
    private static History history;

    private final long seed;
    private final long timeoutMs;

    Cluster(long seed, long timeoutMs) {
        this.seed = seed;
        this.timeoutMs = timeoutMs;
    }

    /** Returns the cluster with another deadline for waits and commands than `recovery-timeout`. */
    public Cluster within(Duration limit) { return new Cluster(seed, limit.toMillis()); }

    /** Returns a seed for the test's random choices. */
    public long seed() { return seed; }

    /** Returns a recorder whose operations are checked at the end of the test. All its threads share it. */
    public History history() {
        synchronized (Cluster.class) {
            try {
                // Inside a run, each recorder writes a copy for Labrys.
                if (history == null) history = new History("/dev/null");
            } catch (IOException error) {
                throw new UncheckedIOException(error);
            }
            return history;
        }
    }

    /** Returns the node with a name such as "n1". */
    public Node node(String name) { return toNode(factsOf(name)); }

    /** Returns the nodes, whether or not they are up, without spares and removed ones. */
    public Node[] nodes() { return others(); }

    /** Returns all nodes but these. */
    public Node[] others(Node... than) {
        return where(false).filter(node -> !List.of(than).contains(node)).toArray(Node[]::new);
    }

    /** Returns the nodes that {@link #start} can add: those of `spare-nodes`, and removed ones. */
    public Node[] spares() { return where(true).toArray(Node[]::new); }

    /** Returns the nodes that claim to lead now, newest term first. */
    public Node[] leaders() { return call("leaders").texts().stream().map(this::node).toArray(Node[]::new); }

    /** Returns what a node's process is doing now. */
    public Node.State state(Node node) {
        return Node.State.valueOf(factsOf(node.name()).get("state").text().toUpperCase(Locale.ROOT));
    }

    /** Returns the program and the arguments with which a node starts. */
    public List<String> command(Node node) { return factsOf(node.name()).get("command").texts(); }

    /** Waits until one node leads that is none of these, and returns it. */
    public Node waitForLeader(Node... otherThan) { return node(await(Map.of("for", "leader", "other_than", List.of(otherThan)))); }

    /** Waits for the leader of one replication group or role. */
    public Node waitForLeaderOf(String group, Node... otherThan) {
        return node(await(Map.of("for", "leader", "group", group, "other_than", List.of(otherThan))));
    }

    /** Waits until all nodes are ready, and agree on the leader. */
    public void waitUntilRecovered() { await(Map.of("for", "recovery")); }

    /** Waits until a node is ready for clients. */
    public void waitUntilReady(Node node) { await(Map.of("for", "ready", "node", node)); }

    /** Waits until a node has no process. */
    public void waitForExit(Node node) { await(Map.of("for", "exit", "node", node)); }

    /** Waits for the next such event, as a schedule's `after` does: "100 operations succeeded". */
    public void waitFor(String event) { await(Map.of("for", "event", "event", event)); }

    /** Waits until a condition holds, as a schedule's `while` does: "no leader". */
    public void waitForState(String state) { await(Map.of("for", "state", "state", state)); }

    /** Returns the first line after the position `since` that contains a regular expression. */
    public String waitForLog(Node node, String pattern, long since) {
        return await(Map.of("for", "log", "node", node, "pattern", pattern, "since", since));
    }

    /** Calls `condition` until it returns something other than null or false, and returns that. An exception counts as "not yet". */
    public <T> T waitUntil(Callable<T> condition) {
        long beganNs = System.nanoTime();
        while (true) {
            T value = null;
            Throwable error = null;
            try {
                value = condition.call();
            } catch (Exception | AssertionError thrown) {
                error = thrown;
            }
            long waitedMs = (System.nanoTime() - beganNs) / 1_000_000;
            if (value != null && !Boolean.FALSE.equals(value)) {
                call("step", "what", "wait for a condition", "took_ms", waitedMs);
                return value;
            }
            if (waitedMs >= timeoutMs || error instanceof InterruptedException || Thread.currentThread().isInterrupted()) {
                String seen = error == null ? "it last returned " + value : "it last threw " + error;
                call("step", "what", "wait for a condition", "took_ms", waitedMs, "error", seen);
                throw new ClusterException(ClusterException.Kind.TIMEOUT, "waited " + waitedMs + " ms for a condition, but " + seen, error);
            }
            LockSupport.parkNanos(Math.min(5 + waitedMs / 8, 200) * 1_000_000);
        }
    }

    /** Returns the position of the end of a node's log, which spans all its starts. */
    public long mark(Node node) { return call("log", "node", node).get("end").number(); }

    /** Returns what a node has printed after the position `since`. */
    public String log(Node node, long since) { return call("log", "node", node, "since", since).get("text").text(); }

    /** Begins any fault. Its kind and fields are as in a schedule, and the nodes are its target. */
    public Fault begin(String kind, Map<String, ?> fields, Node... nodes) {
        Map<String, Object> fault = new HashMap<>(fields);
        fault.put("kind", kind);
        if (nodes.length > 0) fault.put("target", named(nodes));
        Json begun = call("begin", "fault", fault);
        List<Node> hit = begun.get("nodes").texts().stream().filter(name -> !name.equals("clients")).map(this::node).toList();
        return new Fault(begun.get("id").number(), hit);
    }

    /** Asks nodes to exit with SIGTERM, and keeps them down. */
    public Fault stop(Node... nodes) { return begin("restart", Map.of("data", "intact"), nodes); }

    /** Kills nodes with SIGKILL, and keeps them down. */
    public Fault kill(Node... nodes) { return begin("kill", Map.of(), nodes); }

    /** Kills nodes at once, and discards what they have not synced. */
    public Fault powerCut(Node... nodes) { return begin("power-cut", Map.of("loss", "everything"), nodes); }

    /** Kills nodes, and empties their data directories. */
    public Fault wipe(Node... nodes) { return begin("restart", Map.of("data", "empty"), nodes); }

    /** Stops nodes with SIGSTOP. */
    public Fault pause(Node... nodes) { return begin("pause", Map.of(), nodes); }

    /** Cuts nodes off from the other nodes, but not from each other or from clients. */
    public Fault isolate(Node... nodes) { return begin("partition", Map.of("shape", Map.of("apart", named(nodes)))); }

    /** Drops the packets from one node to another. */
    public Fault cut(Node from, Node to) {
        return begin("partition", Map.of("shape", Map.of("links", List.of(Map.of("from", from, "to", to)))));
    }

    /** Ends all faults that the test has begun. */
    public void heal() { call("heal"); }

    /** Starts nodes that are down, or adds spares. It waits for their ports and, if no fault is active, until the cluster is ready. */
    public void start(Node... nodes) { start(new Changes(), nodes); }

    /** Starts nodes in another way. */
    public void start(Changes changes, Node... nodes) {
        List<Object> fields = new ArrayList<>(changes.fields);
        fields.addAll(List.of("nodes", List.of(nodes)));
        call("start", fields.toArray());
    }

    /** Stops nodes with SIGTERM, and starts them. */
    public void restart(Node... nodes) {
        stop(nodes);
        start(nodes);
    }

    /** Stops nodes for good, and makes them spares. Telling the system about it is up to you. */
    public void remove(Node... nodes) { call("remove", "nodes", List.of(nodes)); }

    /** Starts the nodes that are down, and runs the description's `form-cluster` again, as is needed after all were wiped. */
    public void formCluster() { call("form-cluster"); }

    /** Says whether an exit of a node is no crash from now on. */
    public void mayExit(Node node, boolean isAllowed) { call("may-exit", "node", node, "allowed", isAllowed); }

    /** Runs a command in the clients' network, without a shell, and returns its output. */
    public String run(String... command) { return call("run", "command", List.of(command), "timeout_ms", timeoutMs).text(); }

    /** Runs a command on a node's machine. It may shut the node down. */
    public String runOn(Node node, String... command) {
        return call("run", "command", List.of(command), "node", node, "timeout_ms", timeoutMs).text();
    }

    private String await(Map<String, ?> until) { return call("wait", "until", until, "timeout_ms", timeoutMs).text(); }

    private static Map<String, ?> named(Node... nodes) { return Map.of("named", List.of(nodes)); }

    private static Stream<Node> where(boolean isAbsent) {
        return call("nodes").list().stream().filter(facts -> facts.get("state").text().equals("absent") == isAbsent).map(Cluster::toNode);
    }

    private Json factsOf(String name) {
        for (Json facts : call("nodes").list()) {
            if (facts.get("name").text().equals(name)) return facts;
        }
        throw new ClusterException(ClusterException.Kind.REFUSED, "unknown node `" + name + "`. Use " + List.of(nodes()), null);
    }

    private static Node toNode(Json facts) {
        return new Node(
            facts.get("name").text(), facts.get("host").text(), (int) facts.get("port").number(), facts.get("address").text(),
            facts.get("role").text(), facts.get("group").text(), Path.of(facts.get("data").text()), facts.get("variables").textsByName());
    }
}
