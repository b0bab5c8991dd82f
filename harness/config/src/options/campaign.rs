//! [`TestConfig::to_campaign`]: writes a run as a minimal, readable campaign file.

use std::fmt::Write as _;
use std::path::Path;

use labrys_faults::plan::TimedFault;
use labrys_seed::Seed;
use serde::Serialize as _;

use super::{ConfigError, TestConfig, TestOptions};

/// The width at which comments are wrapped, to fit an editor's window.
const LINE_CHARS: usize = 120;

type Resolve = fn(TestOptions, Seed) -> Result<TestConfig, ConfigError>;

impl TestConfig {
    /// Returns a campaign file that starts with `comment` and gives exactly this configuration.
    ///
    /// An option is omitted only if `resolve`, which applies the defaults as the reader of the file
    /// will, restores it.
    pub fn to_campaign(&self, comment: &str, resolve: Resolve) -> String {
        let mut options = self.essential_options(resolve);
        options.remove("faults");
        let mut text: String = comment.lines().map(wrapped_comment).collect();
        for (name, value) in &options {
            let _ = writeln!(text, "{name} = {value}");
        }
        if !self.faults.0.is_empty() {
            text.push_str("\nfaults = [\n");
            for fault in &self.faults.0 {
                let _ = writeln!(text, "  {},", inline(fault));
            }
            text.push_str("]\n");
        }
        text
    }

    /// Returns the options that cannot be omitted without changing the run.
    fn essential_options(&self, resolve: Resolve) -> toml::Table {
        let mut options: toml::Table = self.to_toml().parse().unwrap_or_default();
        // Always keep a date that is set, because its default depends on the seed.
        let names: Vec<String> = options
            .keys()
            .filter(|name| *name != "date" || self.date.is_empty())
            .cloned()
            .collect();
        for name in names {
            if let Some(value) = options.remove(&name)
                && !self.is_resolved_from(&options, resolve)
            {
                options.insert(name, value);
            }
        }
        options
    }

    fn is_resolved_from(&self, options: &toml::Table, resolve: Resolve) -> bool {
        let read = TestOptions::parse(&options.to_string(), Path::new("campaign.toml"));
        // Use a different fresh seed, so that `seed` is never omitted.
        let other_seed = Seed(self.seed.0 ^ 1);
        read.and_then(|options| resolve(options, other_seed)).is_ok_and(|config| config == *self)
    }
}

fn inline(fault: &TimedFault) -> String {
    let mut line = String::new();
    fault.serialize(toml::ser::ValueSerializer::new(&mut line)).expect("a fault is always TOML");
    line
}

/// Wraps a line of text into TOML comment lines.
fn wrapped_comment(text: &str) -> String {
    if text.trim().is_empty() {
        return "#\n".to_owned();
    }
    let options = textwrap::Options::new(LINE_CHARS)
        .initial_indent("# ")
        .subsequent_indent("# ")
        .word_splitter(textwrap::WordSplitter::NoHyphenation)
        .break_words(false);
    textwrap::fill(text.trim(), options).trim_end().to_owned() + "\n"
}
