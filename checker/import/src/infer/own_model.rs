//! The advice for a history that has functions which no built-in model has.

use std::collections::BTreeMap;

use labrys_history::{Completion, History};

/// More functions than this are not names of operations.
const FUNCTIONS_LIMIT: usize = 30;

/// What the operations of one function have.
#[derive(Default)]
struct Parts {
    key: bool,
    value: bool,
    result: bool,
}

/// Returns the end of a message: the skeleton of a model with the functions of `history`. Each `?`
/// is a syntax error, so none can be overlooked.
pub(crate) fn advice(history: &History) -> String {
    let mut functions: BTreeMap<String, Parts> = BTreeMap::new();
    for operation in history.each_operation() {
        let parts = functions.entry(operation.f().to_owned()).or_default();
        parts.key |= operation.key().is_some();
        parts.value |= !operation.value().is_nil();
        if let Completion::Ok { value, .. } = operation.completion() {
            parts.result |= !value.is_nil() && value != operation.value();
        }
    }
    if functions.len() > FUNCTIONS_LIMIT {
        return String::new();
    }
    let mut lines = vec!["initial = ?  # immutable, such as 0, None or ()\n".to_owned()];
    if functions.values().all(|parts| parts.key) {
        lines.push(
            "def partition(op):  # only if keys are independent\n    return op.key\n".to_owned(),
        );
    }
    lines.push(
        "def step(state, op):  # yields the next state, or nothing if op is impossible".to_owned(),
    );
    for (number, (name, parts)) in functions.iter().enumerate() {
        let keyword = if number == 0 { "if" } else { "elif" };
        let argument = if parts.value { "  # its argument is op.value" } else { "" };
        lines
            .push(format!("    {keyword} op.f == {}:{argument}", serde_json::Value::from(&**name)));
        lines.push(if parts.result {
            "        if op.unknown or op.result == ?:\n            yield ?".to_owned()
        } else {
            "        yield ?".to_owned()
        });
    }
    format!(
        "\n\nOr write a model of your own (docs/models.md): save this as model.py, fill in each ?, \
         and add --model model.py\n\n{}",
        labrys_sanitize::text::lines(&lines.join("\n"))
    )
}
