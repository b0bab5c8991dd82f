//! What Rust's test runners have beyond the scenarios. `outside.rs` makes a crate of this file.
#![cfg(test)]

use labrys_linearizability::cluster;

#[test]
fn several_runs() {
    for count in [1, 2] {
        cluster::test("./kv").nodes(count).run(|cluster| {
            println!("<{} of {count}>", cluster.nodes()?.len());
            Ok(())
        });
    }
}

#[test]
fn a_test_may_return_a_result() -> Result<(), std::num::ParseIntError> {
    cluster::test("./kv").nodes("1".parse()?).run(|cluster| Ok(cluster.wait_until_recovered()?));
    Ok(())
}

#[test]
#[should_panic = "on purpose"]
fn an_expected_panic() {
    cluster::test("./kv").nodes(1).run(|_| panic!("on purpose"));
}

#[test]
#[ignore = "it fails"]
fn an_error() {
    cluster::test("./kv").nodes(1).run(|cluster| Ok(cluster.restart(&cluster.node("n9")?)?));
}
