//! Refuses histories whose operations would be checked apart although they may share data. O(n).

use labrys_checker::CheckError;
use labrys_checker::declaration::{Declaration, Keys, Mode};
use labrys_history::{History, Operation};

/// Fails unless the key field means the same throughout. That of a transaction names a database of
/// its own, which neither a transaction without the field nor an operation on a single key can
/// reach.
pub(super) fn refuse_mixed_keys(history: &History, model: &Declaration) -> Result<(), CheckError> {
    let Some(txn) = model.function("txn") else { return Ok(()) };
    if !history.has_keys() {
        return Ok(());
    }
    let names_database = |operation: &&Operation<'_>| {
        // Kafka's checker takes every key for a database.
        operation.key().is_some()
            && (model.keys == Keys::InField || txn.names.contains(&operation.f()))
    };
    let has_data = |operation: &&Operation<'_>| {
        model.function(operation.f()).is_some_and(|function| function.mode != Mode::Unrelated)
    };
    let operations = history.operations();
    let inside = operations.iter().filter(has_data).find(names_database);
    let outside = operations.iter().filter(has_data).find(|operation| !names_database(operation));
    let (Some(inside), Some(outside)) = (inside, outside) else { return Ok(()) };
    super::usage(format!(
        "event {}: this {} has a key of its own, so it would be checked apart from the {} at \
         event {}. If they can touch the same data, name its keys only in its steps",
        inside.invoke_index(),
        inside.f(),
        outside.f(),
        outside.invoke_index()
    ))
}
