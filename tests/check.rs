//! `labrys check` from end to end: histories of other people's programs, as they come, and recorded runs get the right answer, or one line
//! that leads to it.

mod common;

use std::fs::{self, File};
use std::process::Stdio;

use common::{ENVIRONMENT, Finished, INVALID, UNKNOWN, USAGE, finish, labrys, root, run};

/// A file, its content, further options, the exit code, and a part of what is printed.
type Case = (&'static str, String, &'static str, i32, &'static str);

/// Operations one after the other, as EDN. Each is `PROCESS FUNCTION ARGUMENT → RESULT`, or without `→` if both are the same. `!` after the
/// function: it failed. `?`: its outcome is unknown.
fn edn(operations: &str) -> String {
    let events = operations.split("; ").map(|operation| {
        let (process, call) = operation.split_once(' ').unwrap();
        let (function, value) = call.split_once(' ').unwrap();
        let (argument, result) = value.split_once(" → ").unwrap_or((value, value));
        let f = function.trim_end_matches(['!', '?']);
        let kind = if function.ends_with('!') {
            "fail"
        } else if function.ends_with('?') {
            "info"
        } else {
            "ok"
        };
        format!(
            "{{:process {process}, :type :invoke, :f :{f}, :value {argument}}}\n\
             {{:process {process}, :type :{kind}, :f :{f}, :value {result}}}\n"
        )
    });
    events.collect()
}

/// A write of 7, a write of 8 and a read of 7 by clients of these names, one after the other.
fn stale(first: &str, second: &str) -> String {
    edn(&format!("{first} write 7; {second} write 8; {first} read nil → 7"))
}

fn cases() -> Vec<Case> {
    let with_time = |text: &str, time: &str| text.replace('}', &format!(", :time {time}}}"));
    let old_state = edn("0 read [:a nil] → [:a 5]; 0 write [:b 1]; 0 cas [:b 1 2]");
    let joined = "{:process 0 :type :invoke :f :write :value 1 :time 0}\n{:process 0 :type :ok :f :write :value 1 :time 9}\n\
                  {:process 1 :type :invoke :f :write :value 2 :time 20}\n{:process 1 :type :ok :f :write :value 2 :time 30}\n\
                  {:process 2 :type :invoke :f :read :value nil :time 12}\n{:process 2 :type :ok :f :read :value 1 :time 15}\n";
    let several = format!(
        "{joined}{{:process 3 :type :invoke :f :read :value nil :time 2}}\n{{:process 3 :type :ok :f :read :value 1 :time 5}}\n"
    );
    let old_list = edn("0 txn [[:append :x 1]]; 1 txn [[:r :x nil]] → [[:r :x [9 1]]]");
    // The reader began first, and saw only the second append.
    let fractured_list = "{:type :invoke :process 1 :f :txn :value [[:r :y nil] [:r :x nil]]}\n".to_owned()
        + &edn("0 txn [[:append :x 1] [:append :y 1]]")
        + "{:type :ok :process 1 :f :txn :value [[:r :y []] [:r :x [1]]]}\n";
    let commits = |first: u8, second: u8| {
        let transactions = edn("0 txn [[:r :x nil] [:w :y 2]]; 1 txn [[:w :x 3] [:w :y 4]]");
        let numbered = |process: u8, number: u8| format!("{process}, :transaction-order {number}, :type :ok");
        transactions
            .replace("0, :type :ok", &numbered(0, first))
            .replace("1, :type :ok", &numbered(1, second))
    };
    let drained = |last: &str| edn(&format!("0 enqueue 1; 0 enqueue 2; 1 drain nil → {last}; 1 dequeue nil"));
    let skew = edn(
        "0 txn [[:append :x 1] [:r :y nil]] → [[:append :x 1] [:r :y []]]; 1 txn [[:append :y 1] [:r :x nil]]",
    );
    // Both begin before either ends.
    let skew: Vec<&str> = skew.lines().collect();
    let skew = [skew[0], skew[2], skew[1], skew[3]].join("\n");
    let also_aborted =
        format!("{skew}\n{}", edn("2 txn! [[:append :z 1]]; 3 txn [[:r :z nil]] → [[:r :z [1]]]"));
    let stale_transaction = edn("0 txn [[:w :x 1]]; 1 txn [[:w :x 2]]; 0 txn [[:r :x nil]] → [[:r :x 1]]");
    let visible_failure = edn("0 write! 7; 1 read nil → 7; 1 write 8");
    let recorded = r#"{"time_ns":1,"process":0,"kind":"invoke","f":"read","value":null}
{"time_ns":2,"process":0,"kind":"ok","f":"read","value":5}
{"time_ns":3,"process":0,"kind":"invoke","f":"write","value":6}
{"time_ns":4,"process":0,"kind":"ok","f":"write","value":6}
"#;
    let text = "0\t:invoke\t:write\t7\n0\t:ok\t:write\t7\n0\t:invoke\t:write\t8\n0\t:ok\t:write\t8\n1\t:invoke\t:read\tnil\n1\t:ok\t:read\t7\n";
    let porcupine = r#"[{"ClientId":0,"Input":{"Op":1,"Key":"k","Value":"a"},"Call":1,"Output":{"Value":""},"Return":4},
        {"ClientId":0,"Input":{"Op":1,"Key":"k","Value":"b"},"Call":5,"Output":{"Value":""},"Return":8},
        {"ClientId":1,"Input":{"Op":0,"Key":"k","Value":""},"Call":9,"Output":{"Value":"a"},"Return":12}]"#;
    let empty = r#"[{"ClientId":0,"Input":{"f":"append","key":"k","value":"a"},"Call":1,"Output":{"value":""},"Return":9},
        {"ClientId":1,"Input":{"f":"get","key":"k","value":""},"Call":2,"Output":{"value":""},"Return":4},
        {"ClientId":1,"Input":{"f":"get","key":"k","value":""},"Call":10,"Output":{"value":"a"},"Return":12}]"#;
    let records = r#"[{"client":"a","op":"write","value":7,"start":0.5,"end":1.0},{"client":"a","op":"write","value":8,"start":1.5,"end":2.0},
        {"client":"b","op":"read","result":7,"start":2.5,"end":3.0}]"#;
    let table = "time,process,type,f,value\n1,0,invoke,write,7\n2,0,ok,write,7\n3,0,invoke,write,8\n4,0,ok,write,8\n5,1,invoke,read,\n6,1,ok,read,7\n";
    let named = stale(":writer", "other").replace("other", "\"other one\"");
    let bank = "0 transfer {:from 0, :to 1, :amount 5}; 0 read nil → {0 95, 1 5}; 0 read nil → {0 95, 1 0}";
    let old_accounts = "0 txn [[:r :x nil] [:r :y nil]] → [[:r :x 5] [:r :y 6]]; 1 txn [[:w :x 1] [:w :y 2]]";
    let only_reads = "0 txn [[:r :x nil]] → [[:r :x 5]]; 1 txn [[:r :x nil]] → [[:r :x 5]]";
    let kafka = "0 send [[:send 0 5]] → [[:send 0 [0 5]]]; 1 poll [[:poll]] → [[:poll {0 [[0 5]]}]]";
    let old_record = edn("0 poll [[:poll]] → [[:poll {0 [[7 5]]}]]");
    let inserts = "0 write [[:w 0 1]]; 1 read [[:r 0 nil] [:r 1 nil]] → [[:r 0 1] [:r 1 nil]]";
    let fractured = "w 0 1\nw 1 1\n===\nw 0 2\nw 1 2\n===\nr 0 1\nr 1 2\n";
    const READ_7: &str = "read 7 after write 8 (#2) had completed. Only 8 was possible";
    vec![
        ("one-instant.edn", with_time(&stale("0", "0"), "5"), "", 1, READ_7),
        ("seconds.edn", with_time(&stale("0", "1"), "1767607200"), "", 1, READ_7),
        ("named.edn", named, "", 1, "process writer"),
        ("mixed.edn", stale("0", "\"1\""), "", 1, READ_7),
        (
            "failed.edn",
            edn("0 write 7; 1 write! 8; 0 read nil → 8"),
            "",
            1,
            "8 was written only by #2 (process 1), which failed",
        ),
        ("old-state.edn", old_state.clone(), "", 0, "held 5 before the first operation"),
        ("old-state-said.edn", old_state.clone(), "--initial {:a,5}", 0, "valid"),
        ("old-state-none.edn", old_state, "--initial nil", 1, "No operation wrote 5"),
        ("joined.edn", joined.to_owned(), "", 254, "--order-by"),
        ("joined-by-time.edn", joined.to_owned(), "--order-by time", 0, "valid"),
        ("several-logs.edn", several, "", 0, "in order of time"),
        ("reused.edn", edn("1 write 4; 0 write? 1; 0 read nil → 1"), "", 0, "valid"),
        ("drained.edn", drained("[1 2]"), "", 0, "queue"),
        ("lost.edn", drained("[1]"), "", 1, "INVALID"),
        ("lost-in-drain.edn", edn("0 enqueue 1; 0 enqueue 2; 1 drain nil → [1]"), "", 1, "INVALID"),
        ("all-lost.edn", edn("0 enqueue 1; 1 drain nil → []"), "", 1, "INVALID"),
        (
            "crashed-drain.edn",
            edn("0 enqueue 1; 0 dequeue nil → 9; 1 drain? nil; 2 drain nil → []"),
            "--initial [9]",
            0,
            "valid",
        ),
        ("drained-set.edn", edn("0 enqueue 1; 0 enqueue 2; 1 drain nil → #{2 1}"), "", 0, "valid"),
        ("history.txt", text.to_owned(), "", 1, READ_7),
        ("porcupine.json", porcupine.to_owned(), "", 1, "INVALID"),
        ("empty-text.json", empty.to_owned(), "", 0, "valid"),
        ("records.json", records.to_owned(), "", 1, READ_7),
        ("table.csv", table.to_owned(), "", 1, READ_7),
        ("no-read.edn", edn("0 write 1; 1 read! nil"), "", 2, "add --allow-vacuous"),
        ("no-read-allowed.edn", edn("0 write 1; 1 read! nil"), "--allow-vacuous", 0, "valid"),
        ("ambiguous.edn", edn("0 add 1"), "", 254, "--model"),
        ("unknown.edn", edn("0 fly 1"), "", 254, "fly"),
        ("skew.edn", skew.clone(), "", 1, "T1 did not see T2's append of 1 to key :y, so T1 comes before T2"),
        (
            "snapshot.edn",
            skew,
            "--consistency snapshot-isolation",
            0,
            "the transactions violate repeatable-read",
        ),
        ("aborted.edn", also_aborted.clone(), "--consistency snapshot-isolation", 1, "read-committed (G1a)."),
        ("aborted-skew.edn", also_aborted, "--consistency snapshot-isolation", 1, "level allows: G2-item"),
        ("fractured.edn", fractured_list, "", 1, "satisfy: monotonic-atomic-view, strong-read-committed;"),
        ("old-list.edn", old_list.clone(), "", 0, "assumes that key :x held 9 before the first transaction"),
        ("old-list-none.edn", old_list, "--initial nil", 1, "garbage-read"),
        ("commits.edn", commits(1, 2), "--consistency serializable", 0, "valid"),
        ("commits-reversed.edn", commits(2, 1), "--consistency serializable", 1, "G-single-item"),
        ("stale-txn.edn", stale_transaction.clone(), "", 1, "INVALID"),
        ("stale-model.edn", stale_transaction.clone(), "--model rw-register", 1, "must have seen T2"),
        ("stale-level.edn", stale_transaction, "--consistency serializable", 0, "valid"),
        ("only-reads.edn", edn(only_reads), "--consistency serializable", 2, "nothing was checked"),
        ("kafka.edn", edn(kafka), "", 0, "the model kafka"),
        ("kafka-old.edn", old_record.clone(), "--initial unknown", 0, "valid"),
        ("kafka-old-not-said.edn", old_record, "", 2, "add --initial unknown"),
        ("long-fork.edn", edn(inserts), "", 0, "the model long-fork"),
        ("adya.edn", edn("0 insert [9 [1 nil]]; 1 insert [9 [nil 2]]"), "", 1, "the model write-skew"),
        ("visible-failure.edn", visible_failure.clone(), "", 1, "which failed"),
        ("visible-level.edn", visible_failure, "--consistency causal", 1, "no operation had written"),
        (
            "old-set.edn",
            edn("0 read nil → #{7}"),
            "--model set --initial unknown",
            254,
            "Give its initial value",
        ),
        ("recorded.jsonl", recorded.to_owned(), "", 0, "held 5 before the first operation"),
        ("old-accounts.edn", edn(old_accounts), "", 0, "held {:x 5, :y 6} before the first operation"),
        (
            "twice.edn",
            edn("0 txn [[:append :x 1]]; 1 txn [[:append :x 1]]"),
            "--consistency snapshot-isolation",
            254,
            "has 1, which event 0 writes too",
        ),
        (
            "fractured-read.edn",
            edn("0 txn [[:append :x 1] [:append :y 1]]; 1 txn [[:r :x [1]] [:r :y []]]"),
            "",
            1,
            "or monotonic-snapshot-read or strong-",
        ),
        ("no-txn.edn", stale("0", "1"), "--consistency serializable", 254, "needs transactions"),
        (
            "causal.edn",
            stale("0", "1"),
            "--consistency causal",
            0,
            "the operations satisfy causal-convergence",
        ),
        ("bank.edn", edn(bank), "", 1, "the sum of all balances was 95 instead of 100"),
        ("fractured.txt", fractured.to_owned(), "--consistency causal", 1, "but must have seen"),
        ("queue-level.edn", drained("[1 2]"), "--consistency causal", 254, "the model queue has no levels"),
        (
            "register-level.edn",
            stale("0", "1"),
            "--model rw-register --consistency causal",
            0,
            "rw-register has no levels for these operations",
        ),
        ("strict.edn", stale("0", "1"), "--consistency strict-serializable", 1, READ_7),
        ("wrapped.json", format!(r#"{{"seed": 7, "operations": {records}}}"#), "", 1, READ_7),
        (
            "no-function.json",
            records.replace("\"op\"", "\"note\""),
            "",
            254,
            "expected the function of each operation",
        ),
        ("not-pram.edn", stale("0", "0"), "--consistency pram", 1, "must have seen T2"),
        ("weaker.edn", stale("0", "1"), "", 1, "but satisfy causal-convergence"),
        ("cas-failed.edn", edn("0 write 3; 0 cas! [3 2]; 0 read nil → 3"), "", 0, "taken as not executed"),
        ("lock-retried.edn", edn("0 acquire nil; 0 release? nil; 5 release nil"), "", 0, "the model mutex"),
        ("semaphore.edn", edn("0 acquire 1; 1 acquire 2"), "", 254, "--model mutex or --model semaphore"),
    ]
}

/// What programs answer if nothing is there, a lock is held, or a set does not change.
fn answers() -> Vec<Case> {
    let table = |rows: &[&str]| format!("client,op,result,start,end\n{}\n", rows.join("\n"));
    let http = "client,method,key,value,status,start,end\nc1,PUT,a,1,201,0,1\nc2,GET,a,,404,2,3\nc1,GET,a,1,200,4,5\n";
    let no_key = r#"{"client":0,"op":"Put","key":"x","value":"1","err":"OK","start":0,"end":1}
{"client":1,"op":"Get","key":"x","value":"","err":"ErrNoKey","start":2,"end":3}
{"client":1,"op":"Get","key":"x","value":"1","err":"OK","start":4,"end":5}
"#;
    let two_holders =
        ["T1,acquire,true,1,2", "T2,release,true,3,4", "T2,acquire,true,5,6", "T1,release,true,7,8"];
    let tried = ["T1,acquire,true,1,2", "T2,acquire,false,3,4", "T1,release,true,5,6", "T2,acquire,true,7,8"];
    let unlocked = ["T1,lock,,1,2", "T2,lock,,3,4", "T1,unlock,,5,6"];
    let popped = r#"{"worker":"p1","op":"push","item":"j1","start":1.0,"end":1.1}
{"worker":"p1","op":"push","item":"j2","start":1.2,"end":1.3}
{"worker":"c1","op":"pop","item":"j1","start":1.4,"end":1.6}
{"worker":"c1","op":"pop","item":"j2","start":1.7,"end":1.8}
"#;
    let nil = "client,op,key,value,start,end\n0,get,x,<nil>,0,1\n0,put,x,1,2,3\n1,get,x,1,4,5\n0,delete,x,,6,7\n1,get,x,<nil>,8,9\n";
    let deleted = r#"{"client":"a","op":"put","key":"x","value":"1","start":0,"end":1}
{"client":"a","op":"delete","key":"x","start":2,"end":3}
{"client":"b","op":"get","key":"x","value":"","start":4,"end":5}
"#;
    let unnamed = r#"{"client":"a","op":"write","value":1,"start":0,"end":1}
{"client":"a","op":"write","value":2,"start":2,"end":3}
{"client":"b","op":"read","output_value":2,"start":4,"end":5}
"#;
    let lost = r#"{"client":"a","op":"get","key":"x","value":"old","start":0,"end":1}
{"client":"a","op":"put","key":"x","value":"new","start":2,"end":3}
{"client":"b","op":"get","key":"x","value":"","start":4,"end":5}
"#;
    let no_value = lost.replace("\"\"", "null");
    let accounts = r#"{"client":"a","f":"transfer","from":0,"to":1,"amount":5,"start":0,"end":1}
{"client":"a","f":"read","value":{"0":95,"1":5},"start":2,"end":3}
{"client":"b","f":"read","value":{"0":90,"1":5},"start":4,"end":5}
"#;
    let no_leader = r#"{"client":0,"op":"put","key":"x","value":"1","start":0,"end":1}
{"client":1,"op":"get","key":"x","err":"leader not found","start":2,"end":3}
{"client":1,"op":"get","key":"x","value":"1","start":4,"end":5}
"#;
    let flagged = r#"{"client":"a","op":"write","value":1,"start":0,"end":1}
{"client":"b","op":"read","value":1,"retried":true,"start":2,"end":3}
"#;
    let added = r#"{"client":"a","op":"add","value":1,"result":true,"start":0,"end":1}
{"client":"b","op":"add","value":1,"result":false,"start":2,"end":3}
{"client":"a","op":"contains","value":1,"result":true,"start":4,"end":5}
{"client":"b","op":"remove","value":1,"result":false,"start":6,"end":7}
"#;
    let status = |status: &str| {
        format!(
            r#"{{"client":"a","op":"put","key":"x","value":1,"status":200,"start":1,"end":2}}
{{"client":"a","op":"put","key":"x","value":2,{status},"start":3,"end":4}}
{{"client":"a","op":"get","key":"x","value":2,"status":200,"start":5,"end":6}}
"#
        )
    };
    let unequal = r#"{"client":"a","op":"write","value":1,"ok":true,"start":1,"end":2}
{"client":"a","op":"cas","old":1,"new":2,"ok":false,"start":3,"end":4}
{"client":"a","op":"read","value":1,"ok":true,"start":5,"end":6}
"#;
    let not_found = status("\"ok\":true").replace("\"value\":2,\"status\":200", "\"ok\":false");
    let members = |add: &str, results: [&str; 2]| {
        let [one, other] = results;
        format!(
            "client,op,value,result,start,end\n0,{add},a,{one},1,2\n0,{add},a,{other},3,4\n0,read,,\"[\"\"a\"\"]\",5,6\n"
        )
    };
    let asked = "client,op,value,result,start,end\n0,add,a,1,1,2\n0,contains,a,7,3,4\n";
    let session =
        "client,op,value,start,end\n0,write,1,0,1\n0,write,2,2,3\n0,read,,4,\n0,read,2,6,7\n0,read,1,8,9\n";
    let refused =
        "client,op,value,error,start,end\n0,write,1,,0,1\n1,write,2,connection refused,2,3\n0,read,2,,4,5\n";
    let inserted = "client,op,key,value,start,end\n0,insert,a,1,0,1\n0,read,a,[1],2,3\n";
    let dated = "client,op,value,start,end\n0,write,1,2026-01-05T10:00:00Z,2026-01-05T10:00:01Z\n0,read,2,2026-01-05T10:00:02Z,2026-01-05T10:00:05Z\n";
    const USUAL: &str = "With the usual meaning: ";
    vec![
        ("refused.jsonl", status("\"status\":409"), "", 1, "which failed"),
        ("lost-answer.jsonl", status("\"status\":503"), "", 0, "valid"),
        ("unsuccessful.jsonl", status("\"ok\":false"), "", 2, USUAL),
        ("timed-out.jsonl", status("\"raised\":\"TimeoutError()\""), "", 0, "valid"),
        ("unequal.jsonl", unequal.to_owned(), "", 2, USUAL),
        (
            "equal.jsonl",
            unequal.replace("\"old\":1", "\"old\":3"),
            "",
            0,
            "probably a `cas` found another value",
        ),
        ("not-found.jsonl", not_found, "", 2, USUAL),
        ("sadd.csv", members("SADD", ["1", "1"]), "", 1, "but it is in the set"),
        ("sadd-twice.csv", members("SADD", ["1", "0"]), "", 0, "the operations are add, read"),
        ("add.csv", members("add", ["true", "true"]), "", 2, USUAL),
        ("asked.csv", asked.to_owned(), "", 254, "wants as its result true or false, but has 7"),
        ("plain-lock.csv", table(&tried), "", 0, "the model mutex"),
        ("dated.csv", dated.to_owned(), "--initial nil", 1, "Operations and faults in 5.00 s"),
        ("python.txt", "{'op': 'read', 'raised': None}\n".to_owned(), "", 254, "json.dumps"),
        ("pandas.json", r#"{"op":{"0":"read"},"value":{"0":1}}"#.to_owned(), "", 254, "records"),
        ("http.csv", http.to_owned(), "", 1, "INVALID"),
        ("no-key.jsonl", no_key.to_owned(), "", 1, "INVALID"),
        ("no-such-key.jsonl", no_key.replace("ErrNoKey", "etcdserver: key not found: x"), "", 1, "INVALID"),
        ("two-holders.csv", table(&two_holders), "", 1, "INVALID"),
        ("tried.csv", table(&tried), "", 0, "valid"),
        ("unlocked.csv", table(&unlocked), "", 1, "INVALID"),
        ("popped.jsonl", popped.to_owned(), "", 254, "--model queue or --model stack"),
        ("popped-queue.jsonl", popped.to_owned(), "--model queue", 0, "valid"),
        ("nil.csv", nil.to_owned(), "", 0, "valid"),
        ("deleted.jsonl", deleted.to_owned(), "", 0, "valid"),
        ("unnamed.jsonl", unnamed.to_owned(), "", 254, "`output_value`"),
        ("lost.jsonl", lost.to_owned(), "", 1, "INVALID"),
        ("no-value.jsonl", no_value, "", 0, "reads of nil are taken to mean \"no answer\""),
        ("accounts.jsonl", accounts.to_owned(), "", 1, "the sum of all balances was 95 instead of 100"),
        ("no-leader.jsonl", no_leader.to_owned(), "", 0, "valid"),
        ("flagged.jsonl", flagged.to_owned(), "", 0, "valid"),
        ("added.jsonl", added.to_owned(), "", 1, "INVALID"),
        ("session.csv", session.to_owned(), "--consistency sequential", 1, "INVALID"),
        ("refused.csv", refused.to_owned(), "", 2, USUAL),
        ("inserted.csv", inserted.to_owned(), "", 254, "no model knows all of insert, read"),
    ]
}

/// Operations of one client after the other, as JSON. Each is its fields, without client and times. In double quotes what stands in single ones here.
fn one_by_one(operations: &[&str]) -> String {
    let record = |(position, fields): (usize, &&str)| {
        let (fields, start) = (fields.replace('\'', "\""), 2 * position);
        format!("{{\"client\":{position},{fields},\"start\":{start},\"end\":{}}}\n", start + 1)
    };
    operations.iter().enumerate().map(record).collect()
}

/// Right and wrong histories whose programs say in fields of their own what was there at first, and how operations ended.
fn own_words() -> Vec<Case> {
    let zero = one_by_one(&["'op':'read','result':0", "'op':'write','value':2", "'op':'write','value':0"]);
    let wrapped = format!("{{\"initial_value\":0,\"history\":[{}]}}", zero.trim_end().replace('\n', ","));
    let counter =
        one_by_one(&["'op':'inc'", "'op':'get','result':11", "'op':'inc'", "'op':'get','result':12"]);
    let transfers = |last: &str| {
        let transfer = "'op':'transfer','from':'a','to':'b','amount':5";
        one_by_one(&[
            "'op':'read','result':{'a':50,'b':50}",
            transfer,
            &format!("'op':'read','result':{last}"),
        ])
    };
    let mut unknown = vec!["'op':'transfer','from':'a','to':'b','amount':5,'error':'timeout'"; 11];
    unknown
        .extend(["'op':'transfer','from':'a','to':'b','amount':5", "'op':'read','result':{'a':45,'b':55}"]);
    let put = |last: &str| {
        let puts =
            ["'op':'put','key':'x','value':1,'result':null", "'op':'put','key':'x','value':2,'result':1"];
        one_by_one(&[puts[0], puts[1], &format!("'op':'put','key':'x','value':3,'result':{last}")])
    };
    let locked = |second: &str| {
        let first = "'process':0,'op':'acquire','lock':'l','acquired':true";
        one_by_one(&[
            first,
            &format!("'op':'acquire','lock':'l','acquired':{second}"),
            "'process':0,'op':'release','lock':'l'",
        ])
    };
    let written = |end: &str| {
        let second = format!("'op':'put','key':'x','value':2,{end}");
        one_by_one(&["'op':'put','key':'x','value':1", &second, "'op':'get','key':'x','result':2"])
    };
    let lost =
        one_by_one(&["'op':'put','key':'x','value':''", "'op':'get','key':'x','found':false,'result':''"]);
    // A value that was there at first is lost, and the answer says so.
    let gone = |answer: &str| one_by_one(&["'op':'read','result':5", "'op':'write','value':6", answer]);
    let gone_key = gone("'op':'read','result':{'found':false}").replace("\"op\"", "\"key\":\"x\",\"op\"");
    let gone_key = gone_key.replace("read", "get").replace("write", "put");
    let lost_zero = one_by_one(&[
        "'op':'put','key':'x','value':0",
        "'op':'get','key':'x','result':{'found':false,'value':0}",
    ]);
    vec![
        (
            "first.jsonl",
            zero.clone(),
            "",
            2,
            "valid with --initial unknown (it was 0), and invalid with --initial nil",
        ),
        ("first-unknown.jsonl", zero, "--initial unknown", 0, "valid"),
        ("first-in-file.json", wrapped.clone(), "", 0, "valid"),
        ("first-said.json", wrapped, "--initial nil", 1, "INVALID"),
        ("counter.jsonl", counter.clone(), "", 1, "add --initial 10"),
        ("counter-from-10.jsonl", counter.replace("12", "11"), "--initial 10", 1, "INVALID"),
        ("transfer.jsonl", transfers("{'a':45,'b':55}"), "", 0, "the model accounts"),
        ("lost-transfer.jsonl", transfers("{'a':50,'b':50}"), "", 1, "Use --model bank if"),
        ("unknown-transfers.jsonl", one_by_one(&unknown), "", 0, "only the sum of all balances was checked"),
        ("constant-sum.jsonl", transfers("{'a':50,'b':50}"), "--model bank", 0, "valid"),
        ("replaced.jsonl", put("2"), "", 0, "the values that these replaced"),
        ("replaced-twice.jsonl", put("1"), "", 1, "INVALID"),
        ("denied.jsonl", locked("false"), "", 0, "valid"),
        ("two-owners.jsonl", locked("true"), "", 1, "INVALID"),
        ("failed-write.jsonl", written("'status':'failed'"), "", 1, "the status must be `info`"),
        ("failed-answer.jsonl", written("'status':'failed','error':'timeout'"), "", 0, "valid"),
        ("lost-empty-text.jsonl", lost, "", 1, "INVALID"),
        ("lost-zero.jsonl", lost_zero, "", 1, "INVALID"),
        ("gone.jsonl", gone("'op':'read','found':false"), "", 1, "INVALID"),
        ("gone-404.jsonl", gone("'op':'read','status':404"), "", 1, "INVALID"),
        ("gone-key.jsonl", gone_key, "", 1, "INVALID"),
        (
            "gone-or-no-answer.jsonl",
            gone("'op':'read','result':null"),
            "",
            0,
            "are taken to mean \"no answer\"",
        ),
    ]
}

/// A write and a read in Labrys's own format.
const OWN: &str = r#"{"index":0,"time_ns":1,"process":0,"kind":"invoke","f":"write","value":3}
{"index":1,"time_ns":2,"process":0,"kind":"ok","f":"write","value":3}
{"index":2,"time_ns":3,"process":0,"kind":"invoke","f":"read","value":null}
{"index":3,"time_ns":4,"process":0,"kind":"ok","f":"read","value":3}
"#;

/// Recorded runs, and what is only a convention of other programs.
fn conventions() -> Vec<Case> {
    const CAS: &str = "--model cas-register --initial 0";
    let observed = |index: u64, f: &str, value: &str| {
        format!(
            "{{\"index\":{index},\"time_ns\":{index},\"process\":\"observer\",\"kind\":\"info\",\"f\":\"{f}\",\"value\":{value}}}\n"
        )
    };
    let leader = |index, node: &str| observed(index, "leader", &format!(r#"{{"node":"{node}","term":5}}"#));
    let lost = observed(5, "recovery", r#"{"recovered":false,"what":"n3 never came back"}"#);
    let nothing = r#"{"index":4,"time_ns":5,"process":0,"kind":"invoke","f":"read","value":null}
{"index":5,"time_ns":6,"process":0,"kind":"ok","f":"read","value":null}
"#;
    let read_skew = edn(
        "0 txn [[:append :x 1]]; 1 txn [[:append :x 2] [:append :y 1]]; 0 txn [[:r :x nil] [:r :y nil]] → [[:r :x [1 2]] [:r :y [1 2]]]",
    ) + &edn("2 txn [[:r :x nil] [:append :y 2]] → [[:r :x [1]] [:append :y 2]]");
    let pairs = edn("0 write [1 3]; 0 write [2 4]; 0 read [1 nil] → [1 3]");
    vec![
        ("own.jsonl", OWN.to_owned(), CAS, 0, "valid"),
        ("two-leaders.jsonl", format!("{OWN}{}{}", leader(5, "n1"), leader(6, "n2")), CAS, 1, "term 5"),
        ("not-recovered.jsonl", format!("{OWN}{lost}"), CAS, 2, "n3 never came back"),
        ("own-nothing.jsonl", format!("{OWN}{nothing}"), CAS, 1, "INVALID"),
        ("nothing.edn", edn("0 write 3; 0 read nil"), CAS, 0, "reads of nil"),
        ("skew.edn", read_skew, "--consistency parallel-snapshot-isolation", 1, "G-single"),
        ("comments.edn", edn("0 write 1; 0 write 2; 1 read nil → #{2}"), "", 1, "model causal-reverse"),
        ("pairs.edn", pairs.clone(), "--model cas-register", 0, "valid"),
        ("independent.edn", pairs, "--model cas-register --independent", 0, "valid"),
        ("mutex.jsonl", OWN.to_owned(), "--model mutex --initial 7", 254, "free or held"),
    ]
}

#[test]
fn a_history_gets_the_right_verdict_or_a_helpful_message() {
    let directory = tempfile::tempdir().unwrap();
    let mut wrong = Vec::new();
    let all = cases().into_iter().chain(answers()).chain(own_words()).chain(conventions());
    for (name, text, options, code, printed) in all {
        fs::write(directory.path().join(name), text).unwrap();
        let finished = run(directory.path(), &format!("check {name} {options}"));
        if finished.code != Some(code) || !finished.printed().contains(printed) {
            wrong.push(format!(
                "{name}: expected {code} and {printed:?}, got {:?}:\n{}",
                finished.code,
                finished.printed()
            ));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn it_is_not_suggested_to_accept_a_history_in_which_nothing_succeeded() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("failed.edn"), edn("0 write! 1; 1 read! nil")).unwrap();
    let printed = run(directory.path(), "check failed.edn").printed();
    assert!(printed.contains("no operation succeeded") && !printed.contains("--allow-vacuous"), "{printed}");
}

/// The first table of `docs/formats.md` has a command for each kind of file, and a link to an example of such a file.
#[test]
fn each_command_of_the_page_about_formats_checks_its_example() {
    let page = fs::read_to_string(root().join("docs/formats.md")).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let mut checked = 0;
    for row in page.lines() {
        let cells: Vec<&str> = row.split(" | ").collect();
        let [_, command, link] = cells[..] else { continue };
        let Some(file) = command.strip_prefix("`labrys check ") else { continue };
        let file = file.trim_end_matches('`');
        let section = link.split(['[', ']']).nth(1).unwrap();
        let (_, text) = page.split_once(&format!("\n## {section}\n")).unwrap();
        let (_, example) = text.split("```").nth(1).unwrap().split_once('\n').unwrap();
        fs::write(directory.path().join(file), example).unwrap();
        run(directory.path(), &format!("check {file}")).expect_code(0);
        checked += 1;
    }
    assert!(checked > 5, "{checked}");
}

#[test]
fn a_directory_is_all_its_histories_and_the_command_to_repeat_has_every_option() {
    let directory = tempfile::tempdir().unwrap();
    for run in ["a", "b"] {
        fs::create_dir(directory.path().join(run)).unwrap();
        fs::write(directory.path().join(run).join("history.edn"), stale("0", "1")).unwrap();
        fs::write(directory.path().join(run).join("results.edn"), "{:valid? false}").unwrap();
    }
    let all = run(directory.path(), "check .").expect_code(INVALID);
    all.expect_words(&["0 valid, 2 invalid, 0 unknown, 0 not checked"]);
    let mut check = labrys(directory.path(), "check a/history.edn --order-by record");
    let command = "labrys check a/history.edn --model register --initial '[1 2]' --order-by record";
    finish(check.args(["--initial", "[1 2]"])).expect_code(INVALID).expect_words(&[command]);
}

#[test]
fn an_empty_history_is_unknown_and_no_check_of_it_is_valid() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("history.jsonl"), "").unwrap();
    let finished = run(directory.path(), "check history.jsonl").expect_code(UNKNOWN);
    let finished = finished.expect_words(&["no client operations"]);
    assert!(!finished.printed().contains("VALID"), "{finished:?}");
}

#[test]
fn the_verdict_is_on_standard_output_unless_json_is_there() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("history.edn"), stale("0", "1")).unwrap();
    let verdict = "✗ INVALID  history.edn";
    let text = run(directory.path(), "check history.edn").expect_code(INVALID);
    assert!(text.stdout.contains(verdict) && !text.stderr.contains("INVALID"), "{text:?}");
    assert!(text.stderr.contains("labrys: note: "), "{text:?}");
    let json = run(directory.path(), "check history.edn --json").expect_code(INVALID);
    assert!(json.json().is_array() && json.stderr.contains(verdict), "{json:?}");
}

#[test]
fn a_verdict_that_cannot_be_printed_is_an_error_and_no_panic() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("history.jsonl"), OWN).unwrap();
    let full = || File::options().write(true).open("/dev/full").unwrap();
    let mut command = labrys(directory.path(), "check history.jsonl --json");
    let child = command.stdout(full()).stderr(Stdio::piped()).spawn().unwrap();
    let finished = Finished::from(child.wait_with_output().unwrap());
    let finished =
        finished.expect_one_clear_error(ENVIRONMENT, &["standard output", "No space left on device"]);
    assert_eq!(finished.stderr.matches("No space left").count(), 1, "{}", finished.stderr);
    // Without a message, the exit code is still that of the verdict.
    let mut command = labrys(directory.path(), "check history.jsonl");
    assert_eq!(command.stdout(full()).stderr(full()).status().unwrap().code(), Some(0));
}

#[test]
fn a_history_is_not_overwritten_by_the_results() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("history.jsonl"), OWN).unwrap();
    for option in ["--counterexamples", "--junit"] {
        run(directory.path(), &format!("check history.jsonl {option} ./history.jsonl"))
            .expect_one_clear_error(USAGE, &[option, "Use another file"]);
        assert_eq!(fs::read_to_string(directory.path().join("history.jsonl")).unwrap(), OWN);
    }
}

#[test]
fn the_counterexample_of_transactions_is_a_history_that_is_invalid_for_the_same_reason() {
    let directory = tempfile::tempdir().unwrap();
    let before = edn("0 txn [[:append :z 1]]; 1 txn [[:r :z nil]] → [[:r :z [1]]]");
    let skew =
        edn("0 txn [[:append :x 1] [:r :y nil] [:r :z nil]] → [[:append :x 1] [:r :y []] [:r :z [1]]]; \
                    1 txn [[:append :y 1] [:r :x nil]]");
    // Both begin before either ends.
    let skew: Vec<&str> = skew.lines().collect();
    let history = [before.trim_end(), skew[0], skew[2], skew[1], skew[3]].join("\n");
    fs::write(directory.path().join("history.edn"), history).unwrap();
    let reason = "G2-item violates repeatable-read";
    run(directory.path(), "check history.edn --counterexamples page.md")
        .expect_code(INVALID)
        .expect_words(&[reason]);
    let page = fs::read_to_string(directory.path().join("page.md")).unwrap();
    assert!(page.contains("2 of 4 transactions") && page.contains(reason), "{page}");
    let part = page.split("```clojure\n").nth(1).and_then(|rest| rest.split("```").next()).unwrap();
    fs::write(directory.path().join("part.edn"), part).unwrap();
    run(directory.path(), "check part.edn").expect_code(INVALID).expect_words(&[reason]);
}

#[test]
fn a_linearization_is_shown_and_complete_in_the_json() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("history.jsonl"), OWN).unwrap();
    let finished = run(directory.path(), "check history.jsonl --linearization --json").expect_code(0);
    let rows = finished.expect_words(&["a linearization with 2 operations:\n    #0 write 3\n"]).json();
    assert_eq!(rows[0]["verdict"]["checks"][0]["partitions"][0]["linearization"], serde_json::json!([0, 2]));
}

#[test]
fn late_transactions_count_for_the_model_if_they_do_not_fit_that_of_the_first_ones() {
    let directory = tempfile::tempdir().unwrap();
    let transaction = |steps: &str| {
        ["invoke", "ok"]
            .map(|kind| format!("{{:process 0 :type :{kind} :f :txn :value [{steps}]}}\n"))
            .concat()
    };
    let history =
        transaction("[:r 0 nil]").repeat(10_001) + &transaction("[:w 0 1]") + &transaction("[:r 0 1]");
    fs::write(directory.path().join("a.edn"), history).unwrap();
    let checked = run(directory.path(), "check a.edn --consistency serializable").expect_code(0);
    checked.expect_words(&["checked with the model rw-register"]);
}
