import labrys.junit.Cluster;
import labrys.junit.Labrys;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;
import org.junit.platform.commons.support.ReflectionSupport;

/** The scenarios in LABRYS_MEMBERS, on one cluster. */
class Shared {
    @RegisterExtension
    static final Labrys LABRYS = members()[0].equals("deposed_leader")
        ? Labrys.of("labrys-store").nodes(3).set("workload", "register").set("needs", "power-cut")
        : Labrys.of("./kv").nodes(2).set("spare-nodes", 1);

    static String[] members() { return System.getenv("LABRYS_MEMBERS").split(" "); }

    @ParameterizedTest
    @MethodSource("members")
    void member(String name, Cluster cluster) throws NoSuchMethodException {
        ReflectionSupport.invokeMethod(Scenarios.class.getDeclaredMethod(name, Cluster.class), new Scenarios(), cluster);
    }
}
