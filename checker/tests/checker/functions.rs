//! What the readers of files know about the standard functions agrees with every model.

use labrys_checker::ModelId;
use labrys_checker::declaration::{Argument, Mode, Property};
use labrys_history::{is_read, is_update, only_returns};

#[test]
fn the_readers_agree_with_the_declarations() {
    for model in ModelId::ALL.map(ModelId::declaration) {
        // Jepsen's workloads call some transactions `read` or `write`.
        let is_plain = |names: &[&str]| {
            !matches!(model.property, Property::Workload { .. }) || !names.contains(&"txn")
        };
        for function in model.functions.iter().filter(|function| is_plain(function.names)) {
            for f in function.names {
                let what = format!("{f} of {}", model.name);
                assert!(!is_read(f) || function.mode == Mode::Read, "{what}");
                assert!(!is_update(f) || function.mode != Mode::Read, "{what}");
                assert!(!only_returns(f) || function.argument != Argument::Value, "{what}");
            }
        }
    }
}
