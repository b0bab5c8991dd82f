//! The shell text of `--finally`, and the failures that its pipes hide.
//!
//! `sh` ignores the exit codes on the left of a pipe, so `check | tee log` always passes. The
//! option `pipefail` is no cure. It fails `grep LOST log | wc -l`, which is no violation, and it
//! can pass `! dump | grep -q LOST` on a match, because `dump` then dies of SIGPIPE. Only the
//! author knows what such an exit code means. So `sh` decides whether the text has failed, and a
//! pass counts only if the text also passes [strictly](strict).

/// Ends the shell at a failure that `pipefail` alone misses.
///
/// Before each command and at the end, that is a pipeline which has passed although its left side
/// has failed, as when `dump` crashes in `! dump | grep -q LOST`. At the end of a subshell such as
/// `$(…)`, whose exit code may be lost, it is any failure on the left. `NEGATION` stands for
/// further patterns of `case`.
const TRAPS: &str = concat!(
    r#"labrys_end() { case "${PIPESTATUS[*]}" in *[1-9]*" "*) kill $$; esac; }; "#,
    r#"trap 'case "$? ${PIPESTATUS[*]}" in "0 "*[1-9]*" "*) exit 1;; NEGATION esac; "#,
    r#"[ $BASHPID = $$ ] || trap labrys_end EXIT' DEBUG EXIT"#,
);

/// The patterns for a `!` that has failed, which `-e` ignores.
const FAILED_NEGATION: &str = r#""1 "*[1-9]*) ;; "1 "*) exit 1;;"#;

/// What to say about a text that passes, but not strictly.
pub(super) const HIDDEN_FAILURE: &str = "passed only because the shell ignores a program that \
    failed on the left of a pipe or after `!`, which may or may not be a violation. Give \
    --finally a script that exits with 0 only if the check has passed";

/// Returns the command that runs `text`.
pub(super) fn plain(text: &str) -> Vec<String> {
    ["sh", "-ec", text].map(String::from).to_vec()
}

/// Returns the command that runs `text` so that no pipe hides a failure, or `None` if it has no
/// pipe. A quoted `|` counts too, which only costs an execution.
pub(super) fn strict(text: &str) -> Option<Vec<String>> {
    if !text.replace("||", "").contains('|') {
        return None;
    }
    // In a condition, a failed `!` is not ignored.
    let is_bare_negation = |command: &str| {
        command.trim().starts_with("! ") && !command.contains("&&") && !command.contains("||")
    };
    let negation = if text.split([';', '\n']).any(is_bare_negation) { FAILED_NEGATION } else { "" };
    let script = format!("{}; {text}", TRAPS.replace("NEGATION", negation));
    Some(["bash", "--posix", "-o", "pipefail", "-Tec", &script].map(String::from).to_vec())
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    fn passes(words: &[String]) -> bool {
        Command::new(&words[0]).args(&words[1..]).output().expect("a shell").status.success()
    }

    #[test]
    fn a_pipe_neither_hides_a_failure_nor_makes_one() {
        for (text, expected) in [
            ("true | tee /dev/null", "passed"),
            ("false || true", "passed"),
            ("echo 'a|b' | grep -qE 'a|c' # a comment", "passed"),
            ("! echo fine | grep -q LOST", "passed"),
            ("test $(echo fine | wc -l) = 1", "passed"),
            ("! echo fine | grep -q LOST; echo examined 5", "passed"),
            ("if echo fine | grep -q LOST; then exit 1; fi; echo examined 5", "passed"),
            ("false | cat || true", "passed"),
            ("if ! echo fine | grep -q fine; then exit 1; else echo examined 5; fi", "passed"),
            ("! echo fine | grep -q fine && exit 1; echo examined 5", "passed"),
            ("[ $(echo fine | wc -l) = 1 ] || exit 1; (cd /; ls) | cat; x=$(true)", "passed"),
            ("true | false", "failed"),
            ("! yes LOST | grep -q LOST", "failed"),
            ("if yes LOST | grep -q LOST; then exit 1; fi", "failed"),
            ("false | tee /dev/null", "unknown"),
            ("false 2>&1 | cat | cat; echo done", "unknown"),
            ("false | cat && echo done", "unknown"),
            ("(false | cat); exit 0", "unknown"),
            ("output=$(false | cat)", "unknown"),
            ("false |\ncat || exit 1", "unknown"),
            ("f() { false | cat; }; for i in 1 2; do f; done", "unknown"),
            ("! false | grep -q LOST", "unknown"),
            ("! false | grep -q LOST && echo examined 5", "unknown"),
            ("! echo LOST | grep -q LOST; echo examined 5", "unknown"),
            ("if false | grep -q LOST; then exit 1; fi; echo examined 5", "unknown"),
            ("test \"$(false | wc -l)\" = 0", "unknown"),
            ("[ $(false | wc -l) = 0 ] || exit 1; echo examined 5", "unknown"),
            ("if [ $(false | wc -l) != 0 ]; then exit 1; fi; echo examined 5", "unknown"),
            ("yes | head -1", "unknown"),
            ("grep LOST /dev/null | wc -l", "unknown"),
        ] {
            let outcome = if !passes(&plain(text)) {
                "failed"
            } else if strict(text).is_none_or(|words| passes(&words)) {
                "passed"
            } else {
                "unknown"
            };
            assert_eq!(outcome, expected, "{text}");
        }
    }
}
