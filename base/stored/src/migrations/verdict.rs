//! `verdict.json`.

use serde_json::{Value as Json, json};

use super::elements;

/// Three gaps of 554f3b77 have changed. Each becomes one that weighs as much, in the same words.
pub(super) fn to_version_2(verdict: &mut Json) {
    for gap in elements(verdict.pointer_mut("/coverage/gaps")) {
        let text = |field: &str| gap[field].as_str().unwrap_or_default();
        let seconds = |field: &str| gap[field].as_f64().unwrap_or_default() / 1e3;
        match text("type") {
            "down" if gap.get("outages").is_none() => gap["outages"] = 1.into(),
            "often-down" => {
                let reason = format!(
                    "no operation succeeded in {:.1} s of the {:.1} s in which no fault was active",
                    seconds("down_ms"),
                    seconds("fault_free_ms")
                );
                *gap = json!({ "type": "not-tested", "reason": reason });
            }
            // Only a certain one made a run unknown, as every one does now.
            "fails-on-key" if gap["is_certain"] == false => {
                let what = format!(
                    "`{}` on key {} after the last fault: it kept failing until the run ended",
                    text("function"),
                    text("key")
                );
                *gap = json!({ "type": "not-checked", "what": what });
            }
            _ => {}
        }
    }
}
