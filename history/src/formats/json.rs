//! JSON objects from any program, each read as a [`crate::record`].

use serde::Deserializer as _;

use super::Format;
use crate::batch::Batch;
use crate::diagnostic::Diagnostic;
use crate::json::objects;
use crate::reader::Reader;
use crate::record::Interpreter;

pub(super) fn read(reader: &mut Reader<'_>) -> Result<(), Diagnostic> {
    let Reader { options, used, .. } = *reader;
    let batch = reader.batch_maker();
    reader.append(objects::read_all(
        reader.utf8_span()?,
        "a record: a JSON object",
        || (Interpreter::new(Format::Json, options, used), batch()),
        |json, interpreter| json.deserialize_map(interpreter),
        Batch::push_record,
    ))
}
