//! [`Setting`]: what a server is told by an argument, a line of its configuration or a variable.

use labrys_host::escape;

use super::images::{ETCD, Image, MARIADB, POSTGRESQL};
use crate::compose::words;

/// The short options of `postgres` that say where it runs, and the settings that they stand for.
const OF_POSTGRES: [(&str, &str); 4] = [
    ("D", "data-directory"),
    ("h", "listen-addresses"),
    ("k", "unix-socket-directories"),
    ("p", "port"),
];

/// The settings of Redis whose value is a password.
const REDIS_PASSWORDS: [&str; 4] =
    ["requirepass", "masterauth", "tls-key-file-pass", "tls-client-key-file-pass"];

pub(super) struct Setting {
    /// The name, in lower case and with `-`.
    pub name: String,
    pub value: String,
    /// The arguments that give it to the server.
    pub words: Vec<String>,
}

impl Setting {
    /// Groups the arguments of a server. The first must be an option.
    pub fn of_arguments(arguments: &[String], image: &Image) -> Vec<Setting> {
        let groups = arguments.chunk_by(|_, next| !is_option(next));
        groups.map(|words| Setting::of_words(words, image)).collect()
    }

    fn of_words(words: &[String], image: &Image) -> Setting {
        let line = words.join(" ");
        let (name, value) = match line.strip_prefix("--") {
            Some(long) => long.split_once(['=', ' ']).unwrap_or((long, "")),
            // A short option has one letter, and its value may follow without a space.
            None => line[1..].split_at_checked(1).unwrap_or((&line[1..], "")),
        };
        let value = value.trim_start();
        let (name, value) = match (image.system, name) {
            (POSTGRESQL, "c") => value.split_once('=').unwrap_or((value, "")),
            (POSTGRESQL, _) => {
                let long = OF_POSTGRES.iter().find(|(letter, _)| *letter == name);
                (long.map_or(name, |(_, long)| *long), value)
            }
            (MARIADB, "P") => ("port", value),
            (ETCD, _) => {
                // Go reads `-name` as `--name`.
                let long = line.trim_start_matches('-');
                long.split_once(['=', ' ']).unwrap_or((long, ""))
            }
            _ => (name, value),
        };
        Setting { name: normalized(name), value: value.to_owned(), words: words.to_vec() }
    }

    /// Reads a `redis.conf`. Redis treats its arguments as further lines of that file.
    ///
    /// # Errors
    /// The number of a line whose quoting only Redis understands.
    pub fn of_redis_file(text: &str) -> Result<Vec<Setting>, usize> {
        let mut settings = Vec::new();
        for (number, line) in (1_usize..).zip(text.lines().map(str::trim)) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let mut words = if line.contains(['\\', '"', '\'']) {
                // Compose's rules differ from those of Redis only in escapes and operators.
                if line.contains(['\\', ';', '&', '|', '<', '>']) {
                    return Err(number);
                }
                words::split(line).ok_or(number)?
            } else {
                line.split_whitespace().map(str::to_owned).collect()
            };
            words.iter_mut().for_each(|word| *word = escape(word));
            let name = normalized(&words[0]);
            words[0].insert_str(0, "--");
            settings.push(Setting { name, value: words[1..].join(" "), words });
        }
        Ok(settings)
    }

    /// Reads a variable of etcd, which has one for each of its options.
    pub fn of_etcd_variable(name: &str, value: &str) -> Option<Setting> {
        let name = normalized(name.strip_prefix("ETCD_")?);
        Some(Setting { name, value: value.to_owned(), words: Vec::new() })
    }

    /// Returns the passwords in a setting of Redis.
    pub fn redis_passwords(&self) -> Vec<&str> {
        if REDIS_PASSWORDS.contains(&self.name.as_str()) {
            return vec![self.value.as_str()];
        }
        if self.name != "user" {
            return Vec::new();
        }
        // These rules of an ACL add or remove a password, or its hash.
        self.value.split(' ').filter_map(|rule| rule.strip_prefix(['>', '<', '#', '!'])).collect()
    }

    /// Returns whether the value has a path that leads out of the server's directory.
    pub fn names_outer_file(&self) -> bool {
        // These are passwords, which may have any letters.
        if self.name == "user" || REDIS_PASSWORDS.contains(&self.name.as_str()) {
            return false;
        }
        let mut parts = self.value.split([' ', '=', ',', ':', ';', '"', '\'', '<', '>']);
        parts.any(|part| {
            let is_url = part.starts_with("//");
            (part.starts_with(['/', '~']) && !is_url) || part.split('/').any(|name| name == "..")
        })
    }
}

/// Returns whether an argument begins a setting. A negative number is a value.
pub(super) fn is_option(word: &str) -> bool {
    word.strip_prefix('-').is_some_and(|rest| rest.starts_with(|c: char| !c.is_ascii_digit()))
}

fn normalized(name: &str) -> String {
    name.to_lowercase().replace('_', "-")
}
