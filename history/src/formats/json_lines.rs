//! Labrys's own format ([`crate::json`]), as lines or as a JSON array.

use serde::Deserializer as _;

use super::FormatSpec;
use crate::diagnostic::Diagnostic;
use crate::json::EventSeed;
use crate::json::lines::{self, BadLine};
use crate::json::objects::{self, Objects};
use crate::names::Names;
use crate::read::Reader;

pub(super) static SPEC: FormatSpec = FormatSpec {
    name: "jsonl",
    description: "Labrys's own: one event per line",
    example: r#"{"index":0,"time_ns":0,"process":0,"kind":"invoke","f":"write","value":1}"#,
    detect: None,
    read,
};

fn read(reader: &mut Reader<'_>) -> Result<(), Diagnostic> {
    let text = &reader.text[..reader.range.end];
    let mut visible = text[reader.range.start..].iter().filter(|byte| !byte.is_ascii_whitespace());
    if visible.next() == Some(&b'[') && visible.next() == Some(&b'{') {
        return read_array(reader);
    }
    for line in lines::events(text, reader.range.start) {
        match line {
            Ok((offset, (event, recorded))) => reader.push(event, offset, recorded),
            Err(BadLine {
                diagnostic: Diagnostic { offset, message, .. }, is_torn: true, ..
            }) => {
                reader.warn(offset, format!("the last line is torn and was dropped ({message})"));
                reader.source.omissions.push(
                    "the last line is torn, so the file may be truncated. Remove that line to \
                     check the rest"
                        .to_owned(),
                );
            }
            Err(BadLine { diagnostic, is_syntax: false, .. }) => {
                return Err(reader.refuse(diagnostic.offset, diagnostic.message));
            }
            Err(line) => return Err(line.diagnostic),
        }
    }
    Ok(())
}

fn read_array<'a>(reader: &mut Reader<'a>) -> Result<(), Diagnostic> {
    let event = "an event: an object such as \
                 {\"process\":0,\"kind\":\"invoke\",\"f\":\"read\",\"value\":null}";
    let read = |objects: &mut Objects<'a>, names: &mut Names| {
        objects.parse(|json| json.deserialize_map(EventSeed { names }))
    };
    for event in objects::read_all(reader.utf8()?, reader.range.start, event, Names::default, read)
    {
        let (offset, (event, recorded)) = event?;
        reader.push(event, offset, recorded);
    }
    Ok(())
}
