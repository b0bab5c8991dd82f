//! `labrys check` on the directories that Jepsen, Maelstrom and etcd's tests leave, as they are and
//! in archives.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use crate::common::{Finished, INVALID, UNKNOWN, USAGE, finish, labrys, run};

const RUN: &str = "store/test/20240919T134641.076+0530";

fn write(path: &Path, content: impl AsRef<[u8]>) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, content).unwrap();
}

fn shell(directory: &Path, script: &str) {
    assert!(
        Command::new("sh").args(["-ec", script]).current_dir(directory).status().unwrap().success(),
        "{script}"
    );
}

/// Formats operations `(f, argument, result)` that run one after the other, as lines of
/// `history.edn` or else of `history.txt`.
fn lines(operations: &[(&str, &str, &str)], is_edn: bool) -> Vec<String> {
    let events = operations.iter().zip([0, 1].into_iter().cycle());
    let events = events.flat_map(|((f, argument, result), process)| {
        [(process, "invoke", f, argument), (process, "ok", f, result)]
    });
    let line = |(process, kind, f, value): (u32, &str, &&str, &&str)| {
        if is_edn {
            format!("{{:type :{kind}, :f :{f}, :value {value}, :process {process}}}\n")
        } else {
            format!("{process}\t:{kind}\t:{f}\t{value}\n")
        }
    };
    events.map(line).collect()
}

/// Returns the files that can hold the history of a run. Its read is stale unless `is_valid`.
fn histories(is_valid: bool) -> [(&'static str, String); 4] {
    let operations = [
        ("write", "1", "1"),
        ("write", "2", "2"),
        ("read", "nil", if is_valid { "2" } else { "1" }),
    ];
    let logged = lines(&operations, false)
        .into_iter()
        .map(|line| format!("INFO [jepsen worker 0] jepsen.util: {line}"));
    [
        ("history.edn", lines(&operations, true).concat()),
        ("history.txt", lines(&operations, false).concat()),
        ("independent/0/history.edn", lines(&operations, true).concat()),
        ("jepsen.log", logged.collect()),
    ]
}

/// Writes a store with everything but a history.
fn write_store(directory: &Path) {
    for (name, content) in [
        ("results.edn", "{:valid? true}"),
        ("test.jepsen", "JEPSEN\0\0\0\x01"),
        ("test.fressian", "\0\x01"),
        ("net-journal/0.fressian", "\0\x01"),
        ("n1/db.log", "{\"level\":\"info\",\"msg\":\"started\"}"),
        ("n1/data/wal", "\0"),
        ("elle/G1c.txt", "G1c #0"),
        ("options.json", "{\"nodes\":3}"),
        ("../output.log", "[main] started"),
    ] {
        write(&directory.join(RUN).join(name), content);
    }
    symlink(RUN.strip_prefix("store/").unwrap(), directory.join("store/latest")).unwrap();
    symlink("/another/machine", directory.join("store/current")).unwrap();
    write(&directory.join("store/test/latest"), "20240919T134641.076+0530");
}

#[test]
fn a_run_of_any_age_is_checked_once_whether_packed_or_not() {
    for (is_valid, code) in [(true, 0), (false, INVALID)] {
        for best in 0..4 {
            let directory = tempfile::tempdir().unwrap();
            let directory = directory.path();
            write_store(directory);
            let histories = histories(is_valid);
            histories[best..]
                .iter()
                .for_each(|(name, content)| write(&directory.join(RUN).join(name), content));
            shell(
                directory,
                "tar czf store.tar.gz store; cp -a store packed; find packed -type f -name '*.*' \
                 -exec gzip {} +",
            );
            for path in
                ["store", "store/latest", "packed", "store.tar.gz", "store.tar.gz/store/test"]
            {
                let rows = run(directory, &format!("check {path} --json")).expect_code(code).json();
                let [row] = &rows.as_array().unwrap()[..] else { panic!("{path}: {rows}") };
                let file = row["file"].as_str().unwrap();
                assert!(
                    file.starts_with(path) && file.contains(histories[best].0),
                    "{path}: {file}"
                );
            }
        }
    }
}

#[test]
fn a_run_without_operations_is_unknown_and_hides_no_violation() {
    let directory = tempfile::tempdir().unwrap();
    write_store(directory.path());
    write(
        &directory.path().join(RUN).join("jepsen.log"),
        "INFO [main] jepsen.core: Setting up the database\n",
    );
    run(directory.path(), "check store")
        .expect_code(UNKNOWN)
        .expect_words(&["ended before its first operation"]);
    run(directory.path(), &format!("check {RUN}/test.jepsen"))
        .expect_one_clear_error(USAGE, &["Jepsen's binary format", "history.edn"]);
    write(&directory.path().join(RUN).join("second.edn"), &histories(false)[0].1);
    run(directory.path(), "check store").expect_code(INVALID);
}

#[test]
fn a_run_is_checked_for_what_its_test_asked() {
    let stale_set = [("add", "1", "1"), ("read", "nil", "[]"), ("read", "nil", "[1]")];
    let stale_list = [
        ("txn", "[[:append 0 1]]", "[[:append 0 1]]"),
        ("txn", "[[:r 0 nil]]", "[[:r 0 []]]"),
        ("txn", "[[:r 0 nil]]", "[[:r 0 [1]]]"),
    ];
    let log = |options: &str| {
        format!(
            "INFO jepsen.core: Running test:\n\
             {{:db #object[maelstrom.db 0x1]\n {options}\n :topology :grid}}\n"
        )
    };
    for (operations, name, content, code, words) in [
        (stale_set, "jepsen.log", log(":workload :g-set"), 0, "set-full, as jepsen.log says"),
        (
            stale_set,
            "results.edn",
            "{:valid? true, :stable-count 1, :never-read ()}".to_owned(),
            0,
            "as results.edn says",
        ),
        (
            stale_set,
            "results.edn",
            "{:valid? false, :stable-count 1, :never-read ()}".to_owned(),
            INVALID,
            "linearizable",
        ),
        (stale_set, "results.edn", "{:valid? true}".to_owned(), INVALID, "results.edn says valid"),
        (
            stale_list,
            "jepsen.log",
            log(":consistency-models (:read-committed :serializable)"),
            0,
            "asked for serializable",
        ),
        (
            stale_list,
            "jepsen.log",
            log(":consistency-models [:strict-serializable]"),
            INVALID,
            "strict-serializable",
        ),
    ] {
        let directory = tempfile::tempdir().unwrap();
        write(&directory.path().join("run/history.edn"), lines(&operations, true).concat());
        write(&directory.path().join("run").join(name), content);
        for path in ["run", "run/history.edn"] {
            run(directory.path(), &format!("check {path}"))
                .expect_code(code)
                .expect_words(&[words]);
        }
    }
}

/// Checks a run of Jepsen that has this history and one more file.
fn check_run(history: &str, name: &str, content: &str) -> Finished {
    let directory = tempfile::tempdir().unwrap();
    write(&directory.path().join("run/history.edn"), history);
    write(&directory.path().join("run").join(name), content);
    run(directory.path(), "check run")
}

#[test]
fn a_run_is_held_to_what_its_checker_promises_and_no_more() {
    let history = |operations: &[(&str, &str, &str)]| lines(operations, true).concat();
    let counter = |last: &str| {
        "{:type :invoke, :f :add, :value 1, :process 2}\n".to_owned()
            + &history(&[("read", "nil", "1"), ("read", "nil", "0")])
            + "{:type :ok, :f :add, :value 1, :process 2}\n"
            + &history(&[("read", "nil", last)])
    };
    let set = |last| history(&[("add", "1", "1"), ("add", "2", "2"), ("read", "nil", last)]);
    let queue = |last| {
        history(&[
            ("enqueue", "1", "1"),
            ("enqueue", "2", "2"),
            ("dequeue", "nil", "2"),
            ("dequeue", "nil", last),
        ])
    };
    let fork = |last| {
        history(&[
            ("write", "[[:w 0 1]]", "[[:w 0 1]]"),
            ("write", "[[:w 1 1]]", "[[:w 1 1]]"),
            ("read", "[[:r 0 nil] [:r 1 nil]]", "[[:r 0 1] [:r 1 nil]]"),
            ("read", "[[:r 0 nil] [:r 1 nil]]", last),
        ])
    };
    // Each row has a history that only the checker allows, and one that it forbids.
    for (allowed, forbidden, keys, class) in [
        (counter("1"), counter("0"), ":reads [[0 1 1]], :errors []", "#jepsen.checker.Counter{}"),
        (
            set("[1 2 2]"),
            set("[1 1]"),
            r##":lost "#{}", :unexpected "#{}", :recovered "#{}""##,
            "#object[jepsen.checker$set$reify__1 0x1f \"\"]",
        ),
        (queue("1"), queue("2"), ":final-queue {}", "#jepsen.checker.Queue{:model {}}"),
        (
            fork("[[:r 0 1] [:r 1 1]]"),
            fork("[[:r 0 nil] [:r 1 1]]"),
            ":reads-count 2, :early-read-count 0, :late-read-count 1",
            "#object[jepsen.tests.long_fork$checker$reify__1 0x1f \"\"]",
        ),
    ] {
        // Another part of the results has failed, and has forms that are not EDN.
        let results = |others: &str| {
            format!(
                "{{:workload {{:valid? true, {keys}}}, {others}\n \
                 :crash {{:valid? false, :pattern #\"pa\\w+\", :node :db@n1}}, :valid? false}}"
            )
        };
        let log = format!("jepsen.core: Running test:\n{{:checker\n {class}\n :name \"a\"}}\n");
        check_run(&allowed, "results.edn", &results("")).expect_code(0);
        check_run(&allowed, "jepsen.log", &log).expect_code(0);
        check_run(&forbidden, "results.edn", &results("")).expect_code(INVALID);
        let with_knossos = results(":linear {:valid? false, :configs ()},");
        assert_ne!(check_run(&allowed, "results.edn", &with_knossos).code, Some(0), "{keys}");
    }
}

#[test]
fn a_bank_may_be_overdrawn_if_jepsen_accepted_that() {
    let transfer = "{:from 1, :to 0, :amount 3}";
    for (last, errors, code) in [
        ("{0 103.00M, 1 -3.00M}", "{}", 0),
        ("{0 103, 1 -3}", "{:negative-value {:count 1}}", INVALID),
        ("{0 100, 1 -3}", "{:wrong-total {:count 1}}", INVALID),
    ] {
        let operations = [
            ("read", "nil", "{0 100, 1 0}"),
            ("transfer", transfer, transfer),
            ("read", "nil", last),
        ];
        let is_valid = code == 0;
        let results = format!(
            "{{:SI {{:valid? {is_valid}, :read-count 2, :error-count 0, :first-error nil, \
             :errors {errors}}}, :valid? {is_valid}}}"
        );
        check_run(&lines(&operations, true).concat(), "results.edn", &results).expect_code(code);
    }
}

#[test]
fn a_level_may_have_the_name_that_elle_gives_it() {
    let stale = [
        ("txn", "[[:append 0 1]]", "[[:append 0 1]]"),
        ("txn", "[[:r 0 nil]]", "[[:r 0 []]]"),
        ("txn", "[[:r 0 nil]]", "[[:r 0 [1]]]"),
    ];
    for (level, code) in [(":PL-2.99", 0), (":PL-2+ :PL-3", 0), (":PL-SS", INVALID)] {
        let log = format!("jepsen.core: Running test:\n{{:consistency-models [{level}]}}\n");
        check_run(&lines(&stale, true).concat(), "jepsen.log", &log).expect_code(code);
    }
}

#[test]
fn the_options_of_a_request_to_etcd_say_what_it_has_seen() {
    let range = |end: &str, keys_only: bool, found: &str| {
        let found =
            if found.is_empty() { "" } else { &format!(r#"{{"Key":"x","Value":{found}}}"#) };
        format!(
            r#""Input":{{"Type":"range","Txn":null,"Range":{{"Start":"x","End":"{end}",
               "KeysOnly":{keys_only}}}}},"Output":{{"Range":{{"KVs":[{found}]}}}}"#
        )
    };
    let transaction = |conditions: &str, success: &str, failure: &str, error: &str| {
        format!(
            r#""Input":{{"Type":"txn","Range":null,"Txn":{{"Conditions":[{conditions}],
               "OperationsOnSuccess":[{success}],"OperationsOnFailure":[{failure}]}}}},
               "Output":{{"Error":"{error}"}}"#
        )
    };
    let put = |value: &str| {
        format!(r#"{{"Type":"put-operation","Put":{{"Key":"x","Value":{{"Value":"{value}"}}}}}}"#)
    };
    let delete = transaction("", r#"{"Type":"delete-operation","Delete":{"Key":"x"}}"#, "", "");
    let long = transaction("", &put("twenty bytes of text"), "", "");
    let either =
        transaction(r#"{"Key":"x","ExpectedRevision":2}"#, &put("2"), &put("3"), "timeout");
    for (requests, code) in [
        (vec![range("y", true, "{}")], 0),
        (vec![range("", true, "{}")], 0),
        (vec![range("y", false, "{}")], INVALID),
        (vec![range("", true, "")], INVALID),
        (vec![delete, range("y", true, "{}")], INVALID),
        (vec![long, range("", false, r#"{"Hash":4282672563}"#)], 0),
        (vec![either.clone(), range("", false, r#"{"Value":"2"}"#)], 0),
        (vec![either.clone(), range("", false, r#"{"Value":"3"}"#)], 0),
        (vec![either, range("", false, r#"{"Value":"4"}"#)], INVALID),
    ] {
        let first = [transaction("", &put("1"), "", ""), range("", false, r#"{"Value":"1"}"#)];
        let line = |(client, request): (u32, &String)| {
            let call = 10 * client;
            format!("{{\"ClientId\":{client},{request},\"Call\":{call},\"Return\":{}}}\n", call + 5)
        };
        let text: String = (1..).zip(first.iter().chain(&requests)).map(line).collect();
        let directory = tempfile::tempdir().unwrap();
        write(&directory.path().join("operations.json"), text);
        run(directory.path(), "check operations.json --ignore-field Revision").expect_code(code);
    }
}

#[test]
fn a_report_of_etcd_is_one_history() {
    let put = concat!(
        r#"{"ClientId":1,"Input":{"Type":"txn","Range":null,"#,
        r#""Txn":{"OperationsOnSuccess":[{"Type":"put-operation","Put":{"Key":"x","#,
        r#""Value":{"Value":"1"}}}]}},"Call":0,"Output":{"Txn":{"Results":[{}]}},"Return":1}"#
    );
    for (found, code) in [(r#"{"Key":"x","Value":{"Value":"1"}}"#, 0), ("", INVALID)] {
        let get = format!(
            concat!(
                r#"{{"ClientId":2,"Input":{{"Type":"range","Range":{{"Start":"x"}},"#,
                r#""Txn":null}},"Call":2,"Output":{{"Range":{{"KVs":[{found}]}}}},"Return":3}}"#
            ),
            found = found
        );
        let directory = tempfile::tempdir().unwrap();
        for (name, content) in [
            ("client-1/operations.json", put),
            ("client-2/operations.json", &get),
            ("client-3/watch.json", "{\"Events\":[]}"),
            ("server-0/member/wal/0.wal", "\0"),
            ("traffic.json", "{}"),
        ] {
            write(&directory.path().join("report").join(name), content);
        }
        assert_eq!(
            run(directory.path(), "check report --json")
                .expect_code(code)
                .json()
                .as_array()
                .unwrap()
                .len(),
            1
        );
    }
}

#[test]
fn an_archive_is_untrusted() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let history = &histories(false)[0].1;
    let zip = |archive: &str, name: &str, content: &[u8]| {
        let mut zip =
            rawzip::ZipArchiveWriter::new(fs::File::create(directory.join(archive)).unwrap());
        let file = zip.new_file(rawzip::path::EntryPath::verbatim(name.as_bytes()));
        let (mut entry, config) =
            file.compression_method(rawzip::CompressionMethod::DEFLATE).start().unwrap();
        let mut writer = config
            .wrap(flate2::write::DeflateEncoder::new(&mut entry, flate2::Compression::fast()));
        writer.write_all(content).unwrap();
        let (encoder, descriptor) = writer.finish().unwrap();
        encoder.finish().unwrap();
        entry.finish(descriptor).unwrap();
        zip.finish().unwrap();
    };
    zip("run.zip", "run/history.edn", history.as_bytes());
    run(directory, "check .").expect_code(INVALID).expect_words(&["run.zip/run/history.edn"]);
    zip("escapes.zip", "../history.edn", history.as_bytes());
    finish(labrys(directory, "check escapes.zip").env("TMPDIR", directory))
        .expect_one_clear_error(USAGE, &["leads out of the archive"]);
    assert!(!directory.join("history.edn").exists());
    zip("bomb.zip", "history.edn", &vec![b' '; 2 << 20]);
    run(directory, "check bomb.zip --memory-limit 1")
        .expect_one_clear_error(crate::common::UNKNOWN, &["--memory-limit"]);
    write(&directory.join("a.edn"), &histories(true)[0].1);
    write(&directory.join("b.edn"), history);
    shell(directory, "tar cf - a.edn b.edn | head -c 1024 > cut.tar");
    run(directory, "check cut.tar").expect_one_clear_error(USAGE, &["truncated"]);
}
