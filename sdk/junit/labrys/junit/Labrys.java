package labrys.junit;

import java.lang.reflect.Method;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.junit.jupiter.api.TestFactory;
import org.junit.jupiter.api.extension.BeforeAllCallback;
import org.junit.jupiter.api.extension.BeforeEachCallback;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.InvocationInterceptor;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.jupiter.api.extension.ParameterResolver;
import org.junit.jupiter.api.extension.ReflectiveInvocationContext;
import org.junit.platform.commons.support.AnnotationSupport;

/**
 * The extension behind {@link OnCluster}. It can also be a field with `@RegisterExtension`: the tests of a class share the cluster of a
 * static field, and each gets its own from an instance field.
 *
 * <p>The nodes are in the namespaces of a run, so a test is executed by a second JVM in there. This one skips the test's methods, and
 * ends the test as that one has.
 */
public final class Labrys implements BeforeAllCallback, BeforeEachCallback, InvocationInterceptor, ParameterResolver {
    private static final ExtensionContext.Namespace OURS = ExtensionContext.Namespace.create(Labrys.class);
    private static final boolean IS_INSIDE = Control.SOCKET != null;

    /** The keys of the campaign; empty if an annotation has them. */
    private final Map<String, Object> keys = new HashMap<>();
    private final List<String> options = new ArrayList<>();
    /** The class of a static field. JUnit calls `beforeAll` only for those. */
    private ExtensionContext owner;

    /** The settings of a test, and the class whose tests share its cluster, if any. */
    private record Placement(Map<String, Object> keys, Optional<ExtensionContext> group) {}

    private Labrys() {}

    /** Returns an extension for a system: the directory of a `system.toml`, or a built-in name. */
    public static Labrys of(String system) { return new Labrys().set("system", system); }

    /** Sets any key of a campaign, such as "workload", "nemesis", "needs" or "spare-nodes". */
    public Labrys set(String key, Object value) {
        keys.put(key, value);
        return this;
    }

    /** Sets the number of nodes. */
    public Labrys nodes(int count) { return set("nodes", count); }

    /** Sets one of the system's own options. */
    public Labrys option(String name, Object value) {
        options.add(name + "=" + value);
        return set("option", options);
    }

    @Override
    public void beforeAll(ExtensionContext context) {
        if (owner == null || !context.getUniqueId().startsWith(owner.getUniqueId() + "/")) owner = context;
    }

    /** Runs Labrys here, so that `@Timeout` counts only inside, without the start of the cluster. */
    @Override
    public void beforeEach(ExtensionContext test) {
        Placement placement = placementOf(test);
        if (IS_INSIDE) {
            Inside.begin(test, placement.group);
            return;
        }
        if (AnnotationSupport.isAnnotated(test.getElement(), TestFactory.class)) {
            throw new UnsupportedOperationException("labrys: a @TestFactory cannot run on a cluster. Use a @ParameterizedTest");
        }
        Outcome outcome;
        if (placement.group.isPresent()) {
            ExtensionContext group = placement.group.get();
            outcome = group.getStore(OURS).getOrComputeIfAbsent(
                group.getUniqueId(), id -> Outcome.of(group, Selection.below(id), placement.keys), Outcome.class);
        } else {
            outcome = Outcome.of(test, List.of(test.getUniqueId()), placement.keys);
        }
        outcome.passOn(test);
    }

    private Placement placementOf(ExtensionContext test) {
        if (!keys.isEmpty()) return new Placement(keys, Optional.ofNullable(owner));
        ExtensionContext context = test;
        while (!AnnotationSupport.isAnnotated(context.getElement(), OnCluster.class)) context = context.getParent().orElseThrow();
        OnCluster annotation = AnnotationSupport.findAnnotation(context.getElement(), OnCluster.class).orElseThrow();
        Map<String, Object> annotated = new HashMap<>(Map.of("system", annotation.value()));
        if (annotation.nodes() > 0) annotated.put("nodes", annotation.nodes());
        if (annotation.options().length > 0) annotated.put("option", List.of(annotation.options()));
        for (String setting : annotation.set()) {
            String[] parts = setting.split(" *= *", 2);
            if (parts.length < 2) throw new IllegalArgumentException("`" + setting + "` has no value. Write KEY=VALUE");
            annotated.put(parts[0], parts[1].matches("true|false|-?[0-9]+(\\.[0-9]+)?") ? Json.parse(parts[1]).value() : parts[1]);
        }
        // The invocations of a parameterized test have its annotations too.
        if (context.getParent().flatMap(ExtensionContext::getElement).equals(context.getElement())) context = context.getParent().orElseThrow();
        return new Placement(annotated, annotation.shared() ? Optional.of(context) : Optional.empty());
    }

    @Override
    public boolean supportsParameter(ParameterContext parameter, ExtensionContext context) {
        return parameter.getParameter().getType() == Cluster.class;
    }

    @Override
    public Cluster resolveParameter(ParameterContext parameter, ExtensionContext context) {
        // Outside, no method that takes it is called. A constructor may keep it.
        return IS_INSIDE ? Inside.cluster() : new Cluster(0, 0);
    }

    @Override
    public void interceptBeforeAllMethod(Invocation<Void> call, ReflectiveInvocationContext<Method> method, ExtensionContext context)
        throws Throwable {
        callIf(IS_INSIDE || !needsCluster(method, context), call);
    }

    @Override
    public void interceptAfterAllMethod(Invocation<Void> call, ReflectiveInvocationContext<Method> method, ExtensionContext context)
        throws Throwable {
        callIf(IS_INSIDE || !needsCluster(method, context), call);
    }

    @Override
    public void interceptBeforeEachMethod(Invocation<Void> call, ReflectiveInvocationContext<Method> method, ExtensionContext context)
        throws Throwable {
        callIf(IS_INSIDE, call);
    }

    @Override
    public void interceptAfterEachMethod(Invocation<Void> call, ReflectiveInvocationContext<Method> method, ExtensionContext context)
        throws Throwable {
        callIf(IS_INSIDE, call);
    }

    @Override
    public void interceptTestMethod(Invocation<Void> call, ReflectiveInvocationContext<Method> method, ExtensionContext context)
        throws Throwable {
        callIf(IS_INSIDE, call);
    }

    @Override
    public void interceptTestTemplateMethod(Invocation<Void> call, ReflectiveInvocationContext<Method> method, ExtensionContext context)
        throws Throwable {
        callIf(IS_INSIDE, call);
    }

    /** Returns whether a method of a whole class takes the cluster, or is a fixture of tests that share it. */
    private boolean needsCluster(ReflectiveInvocationContext<Method> method, ExtensionContext context) {
        return List.of(method.getExecutable().getParameterTypes()).contains(Cluster.class) || placementOf(context).group.isPresent();
    }

    private static void callIf(boolean condition, Invocation<Void> call) throws Throwable {
        if (condition) call.proceed();
        else call.skip();
    }
}
