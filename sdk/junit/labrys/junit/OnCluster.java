package labrys.junit;

import java.lang.annotation.ElementType;
import java.lang.annotation.Inherited;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import org.junit.jupiter.api.extension.ExtendWith;

/**
 * Runs a test, or each test of a class, on a cluster. Its methods can take a {@link Cluster} as a parameter. The annotation nearest to
 * the test counts. See docs/own-tests.md.
 */
@Target({ElementType.TYPE, ElementType.METHOD})
@Retention(RetentionPolicy.RUNTIME)
@Inherited
@ExtendWith(Labrys.class)
public @interface OnCluster {
    /** The directory of a `system.toml`, or a built-in name. */
    String value();

    /** The number of nodes. By default, the description decides. */
    int nodes() default 0;

    /** Further keys of a campaign, such as "workload=register". */
    String[] set() default {};

    /** The system's own options, such as "snapshot-count=10". */
    String[] options() default {};

    /** Whether the tests of the class share one cluster. */
    boolean shared() default false;
}
