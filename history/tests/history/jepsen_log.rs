//! Jepsen's plain log.

use labrys_history::{EventRef, Format, Value, read_value};

use crate::support::{formatted_events, read};

#[test]
fn a_keyword_value_of_a_failed_client_operation_is_read_as_its_error() {
    let report = read(
        "INFO  jepsen.core - Worker 0 starting\n\
         INFO  jepsen.util - 0\t:invoke\t:read\tnil\n\
         INFO  jepsen.util - 1\t:invoke\t:write\t4\n\
         INFO  jepsen.util - 2\t:invoke\t:read\tnil\n\
         INFO  jepsen.util - 0\t:fail\t:read\t:timed-out\n\
         INFO  jepsen.util - 1\t:info\t:write\t4\t[:a \"b\"]\n\
         INFO  jepsen.util - 2\t:ok\t:read\t:a\n\
         INFO  jepsen.util - :nemesis\t:info\t:start\t:majority\n\
         INFO  jepsen.util - Waiting for something\n",
    );
    let expected =
        ["0 fail read nil", "1 info write 4", "2 ok read :a", "nemesis info start :majority"];
    assert_eq!(formatted_events(&report)[3..], expected);
    let errors: Vec<Option<&Value>> =
        report.history.events().iter().skip(3).map(EventRef::error).collect();
    let refused = read_value("[:a \"b\"]").unwrap();
    assert_eq!(errors, [Some(&Value::keyword("timed-out")), Some(&refused), None, None]);
}

#[test]
fn history_txt_has_operations_without_a_logger() {
    let text = "0\t:invoke\t:write\t1\n:nemesis\t:info\t:start\t#<Object foo>\n\
                0\t:info\t:write\t1\tConnection refused (Connection refused)\n\
                \tat java.net.Socket\n\
                1 :invoke nil [[:r :x nil]]\n1 :ok nil [[:r :x 1]]\n";
    for text in [text.to_owned(), format!("\u{feff}\n{}", text.replace('\n', "\r\n"))] {
        let report = read(&text);
        assert_eq!(report.format, Format::JepsenLog);
        assert_eq!(
            formatted_events(&report),
            [
                "0 invoke write 1",
                "nemesis info start \"#<Object foo>\"",
                "0 info write 1",
                "1 invoke txn [[:r :x nil]]",
                "1 ok txn [[:r :x 1]]"
            ]
        );
        let refused = Value::string("Connection refused (Connection refused)");
        assert_eq!(report.history.events().at(2).error(), Some(&refused));
    }
}
