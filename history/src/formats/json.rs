//! JSON objects from any program, each read as a [`crate::record`].

use serde::Deserializer as _;

use super::{Format, FormatSpec};
use crate::diagnostic::Diagnostic;
use crate::json::objects::{self, Objects};
use crate::read::Reader;
use crate::record::Interpreter;

pub(super) static SPEC: FormatSpec = FormatSpec {
    name: "json",
    description: "JSON objects written by any program, including elle-cli's input",
    example: r#"{"process":0,"type":"invoke","f":"write","value":1}"#,
    detect: None,
    read,
};

fn read<'a>(reader: &mut Reader<'a>) -> Result<(), Diagnostic> {
    let options = reader.options;
    let used = reader.used;
    let interpreter = || Interpreter::new(Format::Json, options, used);
    let record = |objects: &mut Objects<'a>, interpreter: &mut Interpreter<'a>| {
        objects.parse(|json| json.deserialize_map(&mut *interpreter))
    };
    for record in objects::read_all(
        reader.utf8()?,
        reader.range.start,
        "a record: a JSON object",
        interpreter,
        record,
    ) {
        let (offset, record) = record?;
        reader.push_record(record, offset)?;
    }
    Ok(())
}
