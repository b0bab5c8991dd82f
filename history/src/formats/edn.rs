//! Jepsen's operation maps in [`crate::edn`].

use crate::diagnostic::Diagnostic;
use crate::edn::read_operations;
use crate::parts::PART_BYTES;
use crate::reader::Reader;

pub(super) fn read(reader: &mut Reader<'_>) -> Result<(), Diagnostic> {
    reader.append(read_operations(reader.utf8_span()?, PART_BYTES, reader.batch_maker()))
}
