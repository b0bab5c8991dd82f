//! Shell completions and manual pages.

use std::fs;
use std::process::Command;

use crate::common::{finish, run};

#[test]
fn bash_completes_listed_commands_and_no_hidden_ones() {
    let directory = tempfile::tempdir().unwrap();
    let script = run(directory.path(), "completions bash").expect_code(0).stdout;
    assert!(script.contains("--junit") && !script.contains("run-process"));
    fs::write(directory.path().join("labrys.bash"), script).unwrap();
    let completions_of = |word: &str| {
        let question = format!(
            "source ./labrys.bash
             COMP_WORDS=(labrys {word}); COMP_CWORD=1; _labrys labrys {word} labrys
             echo ${{COMPREPLY[@]}}"
        );
        finish(Command::new("bash").args(["-c", &question]).current_dir(directory.path()))
            .expect_code(0)
            .stdout
    };
    assert_eq!(completions_of("che"), "check\n");
    assert_eq!(completions_of("nemesis"), "\n");
}

#[test]
fn each_listed_command_has_a_manual_page() {
    let directory = tempfile::tempdir().unwrap();
    run(directory.path(), "man share/man1").expect_code(0);
    let pages = directory.path().join("share/man1");
    let page = fs::read_to_string(pages.join("labrys-test.1")).unwrap();
    assert!(page.contains(r"\-\-nemesis"), "{page}");
    assert!(
        page.contains(concat!("Labrys ", env!("CARGO_PKG_VERSION"))) && page.contains("DURATION"),
        "{page}"
    );
    assert!(pages.join("labrys.1").exists() && !pages.join("labrys-nemesis-process.1").exists());
}

#[test]
fn the_short_help_lists_the_options_that_its_examples_begin_with() {
    let directory = tempfile::tempdir().unwrap();
    for command in ["test", "sim"] {
        let help = run(directory.path(), &format!("{command} -h")).expect_code(0).stdout;
        let (options, examples) = help.split_once("Examples:").unwrap();
        assert!(examples.contains("--system") && options.contains("--system <"), "{help}");
    }
}
