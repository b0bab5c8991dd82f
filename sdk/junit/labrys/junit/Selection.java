package labrys.junit;

import java.util.List;
import org.junit.platform.launcher.TestExecutionListener;
import org.junit.platform.launcher.TestIdentifier;
import org.junit.platform.launcher.TestPlan;

/** Learns which tests the user has selected. JUnit loads it as a service, because it tells no extension. */
public final class Selection implements TestExecutionListener {
    /** The plan that is being executed; null if the launcher has not loaded this class. */
    private static volatile TestPlan plan;

    /** For JUnit. */
    public Selection() {}

    @Override
    public void testPlanExecutionStarted(TestPlan started) {
        plan = started;
    }

    /** Returns the IDs of the selected methods of a class, also of those in its nested classes. */
    static List<String> below(String id) {
        if (plan == null) return List.of(id);
        return plan.getRoots().stream()
            .flatMap(root -> plan.getDescendants(root).stream())
            .filter(test -> test.getUniqueId().startsWith(id + "/") && plan.getChildren(test).isEmpty())
            .map(TestIdentifier::getUniqueId)
            .toList();
    }
}
