//! What has changed in each format, one module for each.
//!
//! Migrations work on plain JSON and TOML, and use no type of the current code, which may change
//! again. They leave alone whatever they do not expect: the current reader then reports it.

pub mod campaign;
mod result;
pub mod run;
mod verdict;

use serde_json::Value as Json;

use crate::Format;

/// Brings a document, or a line of one, from `version` to the current version of its format.
pub(crate) fn apply(format: Format, version: u32, json: &mut Json) {
    if version < 2 {
        match format {
            Format::Verdict => verdict::to_version_2(json),
            Format::Gate => {
                let campaigns = json.get_mut("campaigns").and_then(Json::as_object_mut);
                for runs in campaigns.into_iter().flat_map(|campaigns| campaigns.values_mut()) {
                    elements(Some(runs)).for_each(result::to_version_2);
                }
            }
            Format::Progress => {
                for place in ["/ended/result", "/prevented/result"] {
                    json.pointer_mut(place).into_iter().for_each(result::to_version_2);
                }
            }
            // Version 2 only adds to these.
            Format::Run | Format::Journal => {}
            // It has only one version.
            Format::Attempts => {}
        }
    }
    // The later versions only add to each document.
    // A verdict or a result that is written again is of the current version. A run stays what it
    // is.
    if format != Format::Run
        && let Some(schema) = json.get_mut("schema")
    {
        *schema = format.version().into();
    }
}

/// Returns the elements of `array`, or nothing if it is absent or no array.
fn elements(array: Option<&mut Json>) -> impl Iterator<Item = &mut Json> {
    array.and_then(Json::as_array_mut).into_iter().flatten()
}
