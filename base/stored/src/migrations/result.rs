//! The result of one run, in `gate.json` and in progress files.

use serde_json::Value as Json;

use super::elements;

/// 554f3b77 had no kinds of `unknown`.
pub(super) fn to_version_2(result: &mut Json) {
    for check in elements(result.get_mut("undecided")).filter_map(Json::as_object_mut) {
        check.entry("unknown_kind").or_insert("incomplete".into());
    }
}
