//! Jepsen's operation maps in [`crate::edn`].

use super::FormatSpec;
use crate::diagnostic::Diagnostic;
use crate::edn::read_operations;
use crate::parts::PART_BYTES;
use crate::read::Reader;

pub(super) static SPEC: FormatSpec = FormatSpec {
    name: "edn",
    description: "operation maps of Jepsen, Knossos, Elle and elle-cli; Porcupine's logs of a \
        key-value store",
    example: "{:process 0, :type :invoke, :f :write, :value 1}",
    detect: None,
    read,
};

fn read(reader: &mut Reader<'_>) -> Result<(), Diagnostic> {
    for operation in read_operations(reader.utf8()?, reader.range.start, PART_BYTES) {
        let (offset, event) = operation?;
        reader.push_event(event, offset)?;
    }
    Ok(())
}
