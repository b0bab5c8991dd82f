package labrys.junit;

/** A call of the cluster has failed. */
public final class ClusterException extends RuntimeException {
    private static final long serialVersionUID = 1;

    /** Why a call has failed. */
    public enum Kind {
        /** A wait has passed its deadline. The message says what was seen instead. */
        TIMEOUT,
        /** A command or a node has failed. The call may work later. */
        FAILED,
        /** The call is wrong, or this run cannot perform it. */
        REFUSED,
    }

    private final Kind kind;

    ClusterException(Kind kind, String message, Throwable cause) {
        super(message, cause);
        this.kind = kind;
    }

    /** Returns why the call has failed. */
    public Kind kind() { return kind; }
}
