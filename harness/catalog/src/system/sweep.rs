//! Whether the runs of a system are a sweep.

use std::path::Path;

use labrys_config::{ConfigError, Sweep, TestOptions, invalid};

use super::System;

impl System {
    /// Returns whether a sweep is possible. A test template is not one execution that could be
    /// repeated for each point.
    pub fn can_sweep(&self, options: &TestOptions) -> bool {
        let is_plain = match options.command.as_deref().unwrap_or_default() {
            [] => false,
            // An absolute path that does not exist here may be a template inside an image.
            [word] => {
                !Path::new(word).is_dir() && (!word.starts_with('/') || Path::new(word).exists())
            }
            [_, ..] => true,
        };
        let is_own_test = options.own_test.as_ref().is_some_and(|name| !name.is_empty());
        is_plain
            && !is_own_test
            && options.capabilities().sees_messages
            && !self.description.roles.is_empty()
    }

    /// Gives `sweep` its default, and keeps random faults out of a sweep.
    pub fn choose_timing_of_faults(&self, options: &mut TestOptions) -> Result<(), ConfigError> {
        let is_possible = self.can_sweep(options);
        let has_chosen_faults = options.nemesis.is_some()
            || options.faults.is_some()
            || options.nemesis_interval.is_some()
            || options.require_effect.is_some();
        if *options.sweep.get_or_insert(Sweep::All(is_possible && !has_chosen_faults)) == Sweep::OFF
        {
            return Ok(());
        }
        if !is_possible {
            return Err(invalid(
                "sweep",
                "it needs `labrys sim`, a system with roles, and a command that is not a template",
            ));
        }
        options.nemesis.get_or_insert_with(|| vec!["none".to_owned()]);
        Ok(())
    }
}
