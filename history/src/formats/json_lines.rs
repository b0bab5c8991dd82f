//! Labrys's own format ([`crate::json`]), as lines or as a JSON array.

use serde::Deserializer as _;

use crate::detect::head;
use crate::diagnostic::Diagnostic;
use crate::json::EventSeed;
use crate::json::lines::{self, BadLine};
use crate::json::objects;
use crate::names::Names;
use crate::reader::Reader;

pub(super) fn read(reader: &mut Reader<'_>) -> Result<(), Diagnostic> {
    let head = head(reader.span());
    let mut visible = head.iter().filter(|byte| !byte.is_ascii_whitespace());
    if visible.next() == Some(&b'[') && visible.next() == Some(&b'{') {
        return read_array(reader);
    }
    for (batch, bad_line) in lines::events(reader.span(), reader.batch_maker()) {
        reader.batch.append(batch, 0)?;
        match bad_line {
            None => {}
            Some(BadLine {
                diagnostic: Diagnostic { offset, message, .. }, is_torn: true, ..
            }) => {
                reader.warn(offset, format!("the last line is torn and was dropped ({message})"));
                reader.source.omissions.push(
                    "the last line is torn, so the file may be truncated. Remove that line to \
                     check the rest"
                        .to_owned(),
                );
            }
            Some(BadLine { diagnostic, is_syntax: false, .. }) => {
                return Err(reader.batch.refuse(diagnostic.offset, diagnostic.message));
            }
            Some(line) => return Err(line.diagnostic),
        }
    }
    Ok(())
}

fn read_array(reader: &mut Reader<'_>) -> Result<(), Diagnostic> {
    let event = "an event: an object such as \
                 {\"process\":0,\"kind\":\"invoke\",\"f\":\"read\",\"value\":null}";
    let batch = reader.batch_maker();
    reader.append(objects::read_all(
        reader.utf8_span()?,
        event,
        || (Names::default(), batch()),
        |json, names| json.deserialize_map(EventSeed { names }),
        |batch, (event, recorded), offset| {
            batch.push(event, offset, recorded);
            Ok(())
        },
    ))
}
