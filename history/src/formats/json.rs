//! JSON objects from any program, each read as a [`crate::record`].

use super::Row;
use crate::diagnostic::Diagnostic;
use crate::json::FieldsSeed;
use crate::json::objects::{self, Objects};
use crate::read::Reader;
use crate::record::Interpreter;

pub(super) static ROW: Row = Row {
    name: "json",
    description: "JSON objects of any program, including those for elle-cli",
    example: r#"{"process":0,"type":"invoke","f":"write","value":1}"#,
    is_in: None,
    read,
};

fn read<'a>(reader: &mut Reader<'a>) -> Result<(), Diagnostic> {
    let options = reader.options;
    let record = |objects: &mut Objects<'a>, interpreter: &mut Interpreter| {
        let offset = objects.offset;
        let fields = objects.parse(FieldsSeed(&interpreter.names, 0))?;
        interpreter.interpret(fields, options).map_err(|message| Diagnostic { offset, message })
    };
    for record in objects::read_all(reader.utf8()?, reader.range.start, "a record: a JSON object", record) {
        let (offset, record) = record?;
        reader.push_record(record, offset)?;
    }
    Ok(())
}
