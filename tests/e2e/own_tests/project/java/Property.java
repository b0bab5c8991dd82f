import static org.junit.jupiter.api.Assertions.fail;

import labrys.junit.OnCluster;
import org.junit.jupiter.api.Test;

/** Fails, so that its run is kept, and says whether it has got a system property. */
class Property {
    @Test
    @OnCluster(value = "./kv", nodes = 1)
    void length() { fail("the password has <" + System.getProperty("db.password", "").length() + "> characters"); }
}
