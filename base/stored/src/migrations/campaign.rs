//! Campaigns: a run's `test.toml`, `shrunk.toml`, and the files that people make of them.
//!
//! People copy and edit these, so they state no version. Each migration recognizes what it changes.

use toml::{Table, Value};

/// Returns the text of a campaign or a gate file in the current format, if it has an earlier one.
pub fn migrated(text: &str) -> Option<String> {
    let original: Table = text.parse().ok()?;
    let mut file = original.clone();
    rename_final_kinds(&mut file);
    if let Some(Value::Table(campaigns)) = file.get_mut("campaigns") {
        let tables = campaigns.iter_mut().filter_map(|(_, campaign)| campaign.as_table_mut());
        tables.for_each(rename_final_kinds);
    }
    // `nan` differs from itself, and a rewritten text would have other line numbers in errors.
    let rewritten = file.to_string();
    (rewritten != original.to_string()).then_some(rewritten)
}

/// 554f3b77 had the prefix `final-` for the kinds of faults that come in episodes.
fn rename_final_kinds(campaign: &mut Table) {
    for key in ["nemesis", "unavailable", "require-effect"] {
        let Some(Value::Array(kinds)) = campaign.get_mut(key) else { continue };
        for kind in kinds {
            if let Some(rest) = kind.as_str().and_then(|kind| kind.strip_prefix("final-")) {
                *kind = format!("episode-{rest}").into();
            }
        }
    }
}
