import static org.junit.jupiter.api.Assertions.assertArrayEquals;

import java.util.Map;
import labrys.junit.Cluster;
import labrys.junit.Fault;
import labrys.junit.Node;
import labrys.junit.OnCluster;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.ZooDefs;
import org.apache.zookeeper.ZooKeeper;
import org.junit.jupiter.api.Test;

/** A node of ZooKeeper that is killed as it creates a log never starts again: https://issues.apache.org/jira/browse/ZOOKEEPER-2332 */
@OnCluster(value = "zookeeper", nodes = 3, set = "needs=disk")
class ZooKeeperLogTest {
    private static final byte[] VALUE = {42};

    private static void aFollowerReturnsAfterAKill(Cluster cluster, String point) throws Exception {
        Node leader = cluster.waitForLeader();
        Node follower = cluster.others(leader)[0];
        ZooKeeper writer = connect(cluster, leader);
        writer.create("/a", VALUE, ZooDefs.Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT);
        // After a start, its first transaction goes into a new log.
        cluster.waitUntil(() -> cluster.runOn(follower, "ls", follower.data() + "/version-2").contains("log."));
        cluster.restart(follower);
        Fault kill = cluster.begin("io-point", Map.of("action", "kill", "point", point), follower);
        writer.create("/b", VALUE, ZooDefs.Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT);
        cluster.waitForExit(follower);
        kill.end();

        ZooKeeper reader = connect(cluster, follower);
        assertArrayEquals(VALUE, cluster.waitUntil(() -> reader.getData("/b", false, null)));
    }

    private static ZooKeeper connect(Cluster cluster, Node node) throws Exception {
        ZooKeeper client = new ZooKeeper(node.address(), 30_000, event -> {});
        cluster.waitUntil(() -> client.getState().isConnected());
        return client;
    }

    @Test
    void withTheBug(Cluster cluster) throws Exception {
        aFollowerReturnsAfterAKill(cluster, "create data/version-#/log.#");
    }

    @Test
    void control(Cluster cluster) throws Exception {
        aFollowerReturnsAfterAKill(cluster, "sync data/version-#/log.#");
    }
}
