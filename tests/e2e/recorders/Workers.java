import java.util.List;
import labrys.History;

/** Records three parts in forks that run one after another. See ../recorders.rs. */
public final class Workers {
    public static void main(String[] arguments) throws Exception {
        if (arguments.length == 0) {
            for (String result : List.of(System.getenv("RESULT"), "2", "2")) {
                new ProcessBuilder("java", "Workers", result).inheritIO().start().waitFor();
            }
            return;
        }
        History history = new History("history.jsonl");
        for (int value : List.of(1, 2)) history.operation("write", "k", value).ok(value);
        history.operation("read", "k", null).ok(Integer.parseInt(arguments[0]));
    }
}
