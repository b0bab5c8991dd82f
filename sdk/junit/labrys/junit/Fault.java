package labrys.junit;

import java.util.List;

/** A fault that is in effect. It ends with {@link #end}, with its `try` block, or else with the test. */
public final class Fault implements AutoCloseable {
    private final long id;
    private final List<Node> nodes;

    Fault(long id, List<Node> nodes) {
        this.id = id;
        this.nodes = nodes;
    }

    /** Returns the nodes on which it is applied. */
    public List<Node> nodes() { return nodes; }

    /** Ends the fault, unless it has ended. Nodes that it has kept down are started. */
    public void end() { Control.call("end", "id", id); }

    @Override
    public void close() { end(); }
}
