//! Run directories.

use serde_json::Value as Json;

/// The first version in which a sweep and the check of a fix mark their directory.
pub const FIRST_WITH_MARK: u32 = 5;

/// Returns the mark that the directory of a sweep or of the check of a fix lacks before
/// [`FIRST_WITH_MARK`], given its `test.toml` and its `verdict.json`. They shared that directory
/// with their first run.
pub fn mark_of_follow_up(campaign: &str, verdict: &[u8]) -> Option<&'static [u8]> {
    let verdict: Json = serde_json::from_slice(verdict).unwrap_or_default();
    let mut checks = verdict["checks"].as_array().into_iter().flatten();
    if checks.any(|check| check["checker"] == "fixed") {
        return Some(br#""fix""#);
    }
    let campaign: toml::Table = campaign.parse().ok()?;
    (campaign.get("sweep") == Some(&true.into())).then_some(br#""sweep""#)
}
