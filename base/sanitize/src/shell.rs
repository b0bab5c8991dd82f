//! Quotes the arguments of the commands that Labrys prints for pasting into a shell.

use std::path::Path;

/// Returns `text` as one word of a POSIX shell.
pub fn word(text: &str) -> String {
    // No argument of a program can hold a NUL.
    let text = text.replace('\0', "\u{fffd}");
    let is_plain = |part: &str| shlex::try_quote(part).is_ok_and(|quoted| quoted == part);
    // `shlex` quotes `a=b`, which needs that only as the first word of a command.
    if text.split('=').all(is_plain) {
        return text;
    }
    shlex::try_quote(&text).expect("the NULs are replaced").into_owned()
}

/// Returns `path` as one word, which no program takes for an option.
pub fn path(path: impl AsRef<Path>) -> String {
    let text = path.as_ref().to_string_lossy();
    if text.starts_with('-') { word(&format!("./{text}")) } else { word(&text) }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn a_shell_reads_back_every_text_of_up_to_three_special_characters() {
        let alphabet = "a= '\"\\$`!*?;&|<(#~^{,\né".chars().map(String::from);
        let alphabet: Vec<String> = alphabet.chain([String::new()]).collect();
        let mut texts = Vec::new();
        for first in &alphabet {
            for second in &alphabet {
                texts.extend(alphabet.iter().map(|third| format!("{first}{second}{third}")));
            }
        }
        for texts in texts.chunks(5_000) {
            let words: Vec<String> = texts.iter().map(|text| word(text)).collect();
            let script = format!("printf '%s\\0' {}", words.join(" "));
            let output = Command::new("sh").args(["-c", &script]).output().unwrap();
            let printed = String::from_utf8(output.stdout).unwrap();
            assert_eq!(printed.split_terminator('\0').collect::<Vec<_>>(), texts);
        }
    }

    #[test]
    fn plain_words_stay_readable_and_a_path_is_never_an_option() {
        assert_eq!(word("incr=incr-and-get"), "incr=incr-and-get");
        assert_eq!(path("labrys-runs/a.b/test.toml"), "labrys-runs/a.b/test.toml");
        assert_eq!(path("-x y"), "'./-x y'");
    }
}
