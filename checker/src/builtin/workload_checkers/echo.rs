//! The `echo` checker, for the first of Maelstrom's workloads: each reply repeats its request.
//!
//! The meaning of each operation and its completion:
//!
//! - `echo v` → `ok {:echo w, …}`: a violation unless `w` is `v`. The other fields belong to
//!   Maelstrom's protocol.
//! - `echo v` → `ok w`: likewise.
//! - `echo v` → `fail`, `info`: ignored: there is no reply.
//!
//! O(n).

use labrys_history::Operation;

use crate::builtin::declaration::{
    Clients, Declaration, Detection, Function, Inference, InitialValue, Keys, Mode, Property,
    Texts, Time,
};
use crate::builtin::violations::Violations;
use crate::types::checker::CheckError;
use crate::types::initial::Initial;
use crate::types::verdict::Anomaly;

pub(crate) static ECHO: Declaration = Declaration {
    name: "echo",
    description: "echo: each reply repeats its request",
    functions: &[Function::call(&["echo"]).with_mode(Mode::ReadWrite)],
    fields: &[],
    keys: Keys::Independent,
    initial: InitialValue::None,
    inference: Inference::Refused,
    time: Time::Ignored,
    texts: Texts::Compared,
    clients: Clients::Ignored,
    detection: Detection::IfItFits { only_if: |_| true, yields_to: &[] },
    property: Property::Workload { check, implied_by: None },
    not_checked: &[],
};

fn check(
    operations: &[Operation<'_>],
    _: &Initial,
    violations: &mut Violations,
) -> Result<(), CheckError> {
    for operation in operations {
        if operation.f() != "echo" {
            return Err(ECHO.unknown_function(operation).into());
        }
        let Some(reply) = operation.result() else { continue };
        violations.observe(1);
        let request = operation.value();
        if reply != request && reply.get("echo") != Some(request) {
            violations.add(
                Anomaly::ImpossibleResult,
                &[operation],
                &format!("the echo of {request} was {reply}"),
            );
        }
    }
    Ok(())
}
