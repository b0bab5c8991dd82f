//! The models `list-append` and `rw-register`: transactions on lists and on registers.

use labrys_history::{MicroOp, Operation, Value};
use rustc_hash::FxHashMap;

use super::DataModel;
use super::history::{Transactions, elements, steps_of};
use crate::builtin::declaration::{
    Clients, Declaration, Detection, Function, Inference, InitialValue, Keys, Property, Texts, Time,
};
use crate::types::initial::Initial;

pub(crate) static LIST_APPEND: Declaration = Declaration {
    name: "list-append",
    description: "isolation of transactions: txn [[append key value] [r key values] …]; appended \
        values must be unique",
    functions: &[Function::call(&["txn"])],
    fields: &[],
    keys: Keys::InArguments,
    initial: InitialValue::Plain,
    inference: Inference::ByChecker {
        shows_earlier_state: |operations| DataModel::ListAppend.reads_unwritten(operations),
    },
    time: Time::Ignored,
    texts: Texts::Compared,
    clients: Clients::Ignored,
    detection: Detection::ByShape(are_appends),
    property: Property::Isolation(DataModel::ListAppend),
    not_checked: &[],
};

pub(crate) static RW_REGISTER: Declaration = Declaration {
    name: "rw-register",
    description: "isolation of transactions: txn [[w key value] [r key value] …]; written values \
        must be unique",
    inference: Inference::ByChecker {
        shows_earlier_state: |operations| DataModel::RwRegister.reads_unwritten(operations),
    },
    // Transactions on registers may write a value twice, which `kv` allows but this model does not.
    detection: Detection::Never,
    property: Property::Isolation(DataModel::RwRegister),
    ..LIST_APPEND
};

/// Returns whether the operations on each independent key are transactions that append unique
/// values.
fn are_appends(operations: &[Operation<'_>]) -> bool {
    if operations.iter().any(|operation| operation.f() != "txn") {
        return false;
    }
    let mut by_key: FxHashMap<Option<&Value>, Vec<Operation<'_>>> = FxHashMap::default();
    for operation in operations {
        by_key.entry(operation.key()).or_default().push(*operation);
    }
    by_key.into_values().all(|operations| {
        Transactions::read_steps(DataModel::ListAppend, operations, &Initial::Unknown).is_ok()
    })
}

impl DataModel {
    /// Returns the data model's declaration.
    #[must_use]
    pub fn declaration(self) -> &'static Declaration {
        match self {
            DataModel::ListAppend => &LIST_APPEND,
            DataModel::RwRegister => &RW_REGISTER,
        }
    }

    /// Returns whether a value was read that no transaction tried to write.
    fn reads_unwritten(self, operations: &[Operation<'_>]) -> bool {
        self.any_read(operations, |_, written_at| written_at.is_none())
    }

    /// Returns whether a value was read before the transaction that writes it began. If the initial
    /// state is unknown, that value may have been there initially too, so that values are not
    /// unique.
    pub(crate) fn reads_before_write(self, operations: &[Operation<'_>]) -> bool {
        self.any_read(operations, |read, written_at| written_at > read.completed_at())
    }

    /// Returns whether `test` holds for some value or element that was read, given the reader and
    /// the time at which the first attempt to write that value began. O(size of the history).
    fn any_read(
        self,
        operations: &[Operation<'_>],
        test: fn(&Operation<'_>, Option<u64>) -> bool,
    ) -> bool {
        let mut written_at: FxHashMap<(&Value, &Value), u64> = FxHashMap::default();
        for operation in operations {
            for write in MicroOp::all_in(steps_of(operation)).filter(|step| step.f != "r") {
                written_at.entry((write.key, write.value)).or_insert(operation.invoked_at());
            }
        }
        operations.iter().any(|operation| {
            let Some(value) = operation.result() else { return false };
            MicroOp::all_in(value).filter(|step| step.f == "r" && !step.value.is_nil()).any(
                |read| {
                    let values = match self {
                        DataModel::ListAppend => elements(read.value).unwrap_or_default(),
                        DataModel::RwRegister => std::slice::from_ref(read.value),
                    };
                    values
                        .iter()
                        .any(|value| test(operation, written_at.get(&(read.key, value)).copied()))
                },
            )
        })
    }
}
