import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.Socket;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.Stream;
import labrys.junit.Changes;
import labrys.junit.Cluster;
import labrys.junit.ClusterException;
import labrys.junit.Fault;
import labrys.junit.Node;
import labrys.junit.OnCluster;
import org.junit.jupiter.api.Test;

/** The scenarios of ../../../own_tests.rs, which selects them by their names. */
@OnCluster(value = "./kv", nodes = 2)
class Scenarios {
    /** Returns the last line of the reply of Redis. */
    static String ask(Node node, String command) throws IOException {
        try (Socket connection = new Socket(node.host(), node.port())) {
            connection.getOutputStream().write((command + "\r\n").getBytes());
            BufferedReader replies = new BufferedReader(new InputStreamReader(connection.getInputStream()));
            String line = replies.readLine();
            return line != null && line.startsWith("$") && !line.equals("$-1") ? replies.readLine() : line;
        }
    }

    static String ctl(Cluster cluster, Node node, String... words) {
        List<String> command = new ArrayList<>(List.of("labrys-store", "ctl", "--endpoints=" + node.address()));
        command.addAll(List.of(words));
        return cluster.run(command.toArray(String[]::new));
    }

    @Test
    @OnCluster(value = "labrys-store", nodes = 3)
    void deposed_leader(Cluster cluster) {
        Node old = cluster.waitForLeader();
        ctl(cluster, old, "put", "k", "first");
        try (Fault partition = cluster.isolate(old)) {
            assertTrue(partition.nodes().contains(old));
            ctl(cluster, cluster.waitForLeader(old), "put", "k", "second");
            assertTrue(ctl(cluster, old, "get", "k", "--read-mode=local").contains("first"));
            try {
                assertFalse(ctl(cluster, old, "--timeout-ms=300", "get", "k").contains("first"));
            } catch (ClusterException unavailable) {
                assertNotEquals(ClusterException.Kind.REFUSED, unavailable.kind());
            }
        }
        cluster.waitUntilRecovered();
        assertTrue(ctl(cluster, old, "get", "k").contains("second"));
    }

    @Test
    void restart(Cluster cluster) throws IOException {
        Node node = cluster.nodes()[0];
        ask(node, "SET k v");
        cluster.stop(node);
        assertEquals(Node.State.DOWN, cluster.state(node));
        long mark = cluster.mark(node);
        cluster.start(new Changes().arguments("--maxclients", "77"), node);
        cluster.waitForLog(node, "Ready to accept", mark);
        assertFalse(cluster.log(node, mark).contains("Received SIGTERM"));
        cluster.restart(node);
        assertTrue(cluster.log(node, mark).contains("Received SIGTERM"));
        assertTrue(cluster.command(node).contains("77"));
        assertEquals("v", ask(node, "GET k"));
    }

    @Test
    void other_faults(Cluster cluster) throws IOException {
        Node one = cluster.node("n1");
        Node two = cluster.node("n2");
        ask(one, "SET k v");
        cluster.pause(one);
        assertEquals(Node.State.PAUSED, cluster.state(one));
        cluster.heal();
        String[] ping = {"redis-cli", "-h", two.host(), "PING"};
        Fault cut = cluster.cut(one, two);
        assertThrows(ClusterException.class, () -> cluster.within(Duration.ofMillis(300)).runOn(one, ping));
        cut.end();
        assertEquals("PONG\n", cluster.runOn(one, ping));
        cluster.kill(one).end();
        assertEquals("v", ask(one, "GET k"));
        cluster.wipe(one).end();
        assertEquals("$-1", ask(one, "GET k"));
        cluster.mayExit(two, true);
        ask(two, "SHUTDOWN");
        cluster.waitForExit(two);
    }

    @Test
    @OnCluster(value = "labrys-store", nodes = 3, set = {"workload=register", "needs=power-cut"})
    void power_cut(Cluster cluster) {
        cluster.waitFor("20 operations succeeded");
        cluster.powerCut(cluster.nodes()).end();
        cluster.waitFor("20 operations succeeded");
    }

    @Test
    @OnCluster(value = "labrys-store", nodes = 3, set = {"workload=register", "nemesis=kill", "nemesis-interval=500ms"})
    void random_faults(Cluster cluster) {
        cluster.waitUntil(() -> Stream.of(cluster.nodes()).anyMatch(node -> cluster.state(node) == Node.State.DOWN));
        cluster.waitFor("20 operations succeeded");
    }

    @Test
    @OnCluster(value = "./kv", nodes = 2, set = "spare-nodes=1")
    void spare(Cluster cluster) throws IOException {
        Node first = cluster.nodes()[0];
        Node[] spares = cluster.spares();
        ask(first, "CONFIG SET repl-diskless-sync-delay 0");
        ask(first, "SET k v");
        cluster.start(new Changes().arguments("--replicaof", first.host(), String.valueOf(first.port())), spares);
        cluster.waitUntil(() -> "v".equals(ask(spares[0], "GET k")));
        assertEquals(2, cluster.others(first).length);
        cluster.remove(spares);
        assertArrayEquals(spares, cluster.spares());
    }

    static void writeAndRead(Cluster cluster, Node writer, Node reader) throws IOException {
        for (Node node : List.of(reader, writer)) {
            try (var write = cluster.history().operation("write", "k", "at-" + node)) {
                ask(node, "SET k at-" + node);
                write.ok("at-" + node);
            }
        }
        try (var read = cluster.history().operation("read", "k", null)) {
            read.ok(ask(reader, "GET k"));
        }
    }

    @Test
    void valid_history(Cluster cluster) throws IOException {
        writeAndRead(cluster, cluster.node("n1"), cluster.node("n1"));
    }

    @Test
    void invalid_history(Cluster cluster) throws IOException {
        writeAndRead(cluster, cluster.node("n1"), cluster.node("n2"));
    }

    @Test
    void failing_assertion(Cluster cluster) throws IOException {
        assertEquals("v", ask(cluster.node("n1"), "GET k"), "k is lost with <" + cluster.seed() + ">");
    }

    @Test
    void timeout(Cluster cluster) {
        cluster.within(Duration.ofMillis(200)).waitForLog(cluster.node("n1"), "never logged", 0); // The timeout's line.
    }

    @Test
    void crash(Cluster cluster) throws IOException {
        ask(cluster.node("n2"), "SHUTDOWN");
        cluster.waitForExit(cluster.node("n2"));
    }

    @Test
    @OnCluster("./missing")
    void missing_server(Cluster cluster) {}

    @Test
    void endless(Cluster cluster) {
        cluster.pause(cluster.node("n2"));
        Node node = cluster.node("n1");
        cluster.within(Duration.ofHours(1)).runOn(node, "sh", "-c", "while :; do redis-cli -h $0 PING; done", node.host());
    }

    @Test
    @OnCluster(value = "./kv", nodes = 2, set = "time-limit=10s")
    void hanging(Cluster cluster) throws InterruptedException {
        sleepForEver();
    }

    static void sleepForEver() throws InterruptedException {
        Thread.currentThread().join();
    }

    @Test
    @OnCluster(value = "./formed", nodes = 2)
    void formed(Cluster cluster) throws IOException {
        cluster.wipe(cluster.nodes());
        cluster.formCluster();
        assertEquals("yes", ask(cluster.node("n1"), "GET formed"));
    }

    void first(Cluster cluster) throws IOException {
        ask(cluster.node("n1"), "SET mark first");
        cluster.kill(cluster.node("n2"));
    }

    void same_cluster(Cluster cluster) throws IOException {
        assertEquals("+PONG", ask(cluster.node("n2"), "PING"));
        try (var read = cluster.history().operation("read", "mark", null)) {
            String mark = ask(cluster.node("n1"), "GET mark");
            read.ok(mark);
            assertEquals("first", mark);
        }
    }

    void new_cluster(Cluster cluster) throws IOException {
        assertEquals("$-1", ask(cluster.node("n1"), "GET mark"));
    }
}
