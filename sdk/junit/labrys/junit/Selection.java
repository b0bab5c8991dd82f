package labrys.junit;

import java.util.List;
import org.junit.platform.launcher.TestExecutionListener;
import org.junit.platform.launcher.TestIdentifier;
import org.junit.platform.launcher.TestPlan;

/** Learns which tests the user has selected. JUnit loads it as a service, because it tells no extension. */
public final class Selection implements TestExecutionListener {
    /** The IDs of the selected methods; null if the launcher has not loaded this class. */
    private static volatile List<String> methods;

    /** For JUnit. */
    public Selection() {}

    /** Looks at the plan now, because each invocation of a parameterized test joins it when it begins. */
    @Override
    public void testPlanExecutionStarted(TestPlan plan) {
        methods = plan.getRoots().stream()
            .flatMap(root -> plan.getDescendants(root).stream())
            .filter(test -> plan.getChildren(test).isEmpty())
            .map(TestIdentifier::getUniqueId)
            .toList();
    }

    /** Returns the IDs of the selected methods of a class, also of those in its nested classes. */
    static List<String> below(String id) {
        return methods == null ? List.of(id) : methods.stream().filter(method -> (method + "/").startsWith(id + "/")).toList();
    }
}
