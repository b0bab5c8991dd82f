//! Campaigns: a run's `test.toml`, `shrunk.toml`, and the files that people make of them.
//!
//! People copy and edit these, so they state no version. Each migration recognizes what it changes.

use toml::{Table, Value};

/// What `trial-` does now was closest to `final-` in 554f3b77, and to `episode-` in 420238a0.
pub const EARLIER_PREFIXES: [&str; 2] = ["final-", "episode-"];

/// Returns the text of a campaign in the current format, if it has an earlier one.
pub fn migrated(text: &str) -> Option<String> {
    let original: Table = text.parse().ok()?;
    let mut file = original.clone();
    rename_kinds_of_trials(&mut file);
    // `nan` differs from itself, and a rewritten text would have other line numbers in errors.
    let rewritten = file.to_string();
    (rewritten != original.to_string()).then_some(rewritten)
}

/// Returns the campaign that Labrys now writes as `text`, as a version with this prefix wrote it.
/// The name of a progress file is a checksum of that.
pub fn with_earlier_prefix(text: &str, prefix: &str) -> String {
    text.replace("\"trial-", &format!("\"{prefix}"))
}

fn rename_kinds_of_trials(campaign: &mut Table) {
    for key in ["nemesis", "unavailable", "require-effect"] {
        let Some(Value::Array(kinds)) = campaign.get_mut(key) else { continue };
        for kind in kinds {
            let Some(name) = kind.as_str() else { continue };
            if let Some(rest) = EARLIER_PREFIXES.iter().find_map(|old| name.strip_prefix(old)) {
                *kind = format!("trial-{rest}").into();
            }
        }
    }
}
