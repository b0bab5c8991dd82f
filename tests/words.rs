//! The pages for users, `--help`, errors and reports use plain words: no sentence has one of a list that readers had to guess. The program accepts the commands
//! of the pages.

mod common;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use common::{finish, path_with_labrys, root, run};
use proc_macro2::{TokenStream, TokenTree};
use walkdir::WalkDir;

/// Words of our own where the field has a term, and others that hide who does something.
const FORBIDDEN: &str = "\
    bite bites bitten rot rots rotten leap leaps deaf mute muffle muffled accuse accuses accused hunt \
    hunts folder folders mend mends mended struck strike strikes trouble troubles hear hears heard \
    nobody somebody everybody whoever witness anew meanwhile dies dead death told tells seam lull starve \
    starved believes toothless judge judges judged overtaken";

/// The same for several words.
const FORBIDDEN_PHRASES: [&str; 12] = [
    "legal order",
    "leads nowhere",
    "trial round",
    "clean store",
    "in force",
    "at work",
    "under way",
    "stands still",
    "ended by itself",
    "cut short",
    "aimed at",
    "no order explains",
];

/// The text of a page without code, links and what commands have written into it.
fn prose(page: &str) -> String {
    let mut text = String::new();
    let (mut in_code, mut is_generated) = (false, false);
    for line in page.lines() {
        if line.starts_with("```") {
            in_code = !in_code;
        }
        is_generated |= line.starts_with("<!-- made by") && line.contains("begin");
        if !in_code && !is_generated {
            // What stands between backticks is the name of something, and what follows `](` an address.
            let names_left_out: String = line.split('`').step_by(2).collect::<Vec<_>>().join(" ");
            let mut parts = names_left_out.split("](");
            text.push_str(parts.next().unwrap_or_default());
            parts.for_each(|part| text.push_str(part.split_once(')').map_or("", |(_, rest)| rest)));
        }
        text.push('\n');
        is_generated &= !(line.starts_with("<!-- made by") && line.contains("end"));
    }
    text
}

fn forbidden_in(name: &str, text: &str) -> Vec<String> {
    let mut found = Vec::new();
    for (number, line) in text.lines().enumerate() {
        let words =
            line.split(|letter: char| !letter.is_alphanumeric() && letter != '-').map(str::to_lowercase);
        let words: Vec<String> = words.collect();
        let in_a_row = format!(" {} ", words.join(" "));
        let wrong = FORBIDDEN
            .split(' ')
            .chain(FORBIDDEN_PHRASES)
            .filter(|word| in_a_row.contains(&format!(" {word} ")));
        found.extend(wrong.map(|word| format!("{name}:{}: `{word}` in: {}", number + 1, line.trim())));
    }
    found
}

fn pages_below(directory: &Path, pages: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            // Decisions are dated, and stay as they were written.
            if !path.ends_with("decisions") && !path.ends_with("target") {
                pages_below(&path, pages);
            }
        } else if path.extension().is_some_and(|ending| ending == "md") {
            pages.push(path);
        }
    }
}

/// The pages for users, and those for contributors at the top.
fn all_pages() -> Vec<PathBuf> {
    let pages = [
        "README.md",
        "ARCHITECTURE.md",
        "CONTRIBUTING.md",
        "CHANGELOG.md",
        "store/raft/PAPER.md",
        "store/server/README.md",
        "store/server/OPERATING.md",
    ];
    let mut pages = pages.map(|page| root().join(page)).to_vec();
    pages_below(&root().join("docs"), &mut pages);
    pages_below(&root().join("systems"), &mut pages);
    assert!(pages.len() > 20, "{pages:?}");
    pages
}

#[test]
fn pages_for_users_have_no_word_of_the_list() {
    let of_page = |page: &PathBuf| {
        forbidden_in(&page.display().to_string(), &prose(&fs::read_to_string(page).unwrap()))
    };
    let found: Vec<String> = all_pages().iter().flat_map(of_page).collect();
    assert!(found.is_empty(), "{found:#?}");
    assert_eq!(forbidden_in("x", &prose("a fault bites `rot` [x](dead)")).len(), 1);
}

/// The string literals of Rust code, without its tests. Of attributes, only the messages of errors count.
fn literals(code: TokenStream, found: &mut Vec<String>) {
    let mut is_attribute = false;
    for token in code {
        match &token {
            TokenTree::Group(group) if !is_attribute || group.stream().to_string().starts_with("error") => {
                literals(group.stream(), found);
            }
            TokenTree::Literal(literal) => found.push(literal.to_string()),
            _ => {}
        }
        is_attribute = matches!(&token, TokenTree::Punct(sign) if "#!".contains(sign.as_char()))
            && (is_attribute || token.to_string() == "#");
    }
}

#[test]
fn no_message_in_the_code_has_a_word_of_the_list() {
    let is_other = |name: &str| {
        ["target", "tests", "tests.rs", "testing", "fake.rs"].contains(&name) || name.starts_with('.')
    };
    let entries = WalkDir::new(root()).min_depth(1).sort_by_file_name().into_iter();
    let (mut found, mut sentences) = (Vec::new(), 0);
    for entry in entries.filter_entry(|entry| !is_other(&entry.file_name().to_string_lossy())) {
        let path = entry.unwrap().into_path();
        if path.extension().is_none_or(|ending| ending != "rs") {
            continue;
        }
        let (code, mut texts) = (fs::read_to_string(&path).unwrap(), Vec::new());
        literals(code.split("#[cfg(test)]\nmod tests {").next().unwrap().parse().unwrap(), &mut texts);
        // A single word is a name, and so is what stands in braces.
        for text in texts.iter().filter(|text| text.contains(' ')) {
            let text: String = text.split(['{', '}']).step_by(2).collect();
            found.extend(forbidden_in(&path.display().to_string(), &text));
            sentences += 1;
        }
    }
    assert!(found.is_empty() && sentences > 2_000, "{sentences} texts: {found:#?}");
}

#[test]
fn the_program_accepts_every_command_of_the_pages() {
    let directory = tempfile::tempdir().unwrap();
    // The command line reads these files at once.
    fs::write(directory.path().join("hosts.toml"), "[hosts]\nn1 = '192.168.7.11'\n").unwrap();
    let faults = "faults = [{ at-ms = 0, duration-ms = 900, kind = 'pause', target = 'leader' }]";
    fs::write(directory.path().join("plan.toml"), faults).unwrap();
    let mut commands = BTreeSet::new();
    for page in all_pages() {
        let text = fs::read_to_string(page).unwrap();
        let blocks = text.split("```sh\n").skip(1).filter_map(|rest| rest.split("\n```").next());
        // Variables have no value here.
        let lines =
            blocks.flat_map(str::lines).filter(|line| line.starts_with("labrys ") && !line.contains('$'));
        commands.extend(lines.filter_map(|line| line.split(" #").next()).map(str::to_owned));
    }
    assert!(commands.len() > 50, "{commands:?}");
    let is_refused = |command: &String| {
        let mut shell = Command::new("sh");
        // The help is printed only if the arguments before it are right.
        shell.args(["-c", &format!("{command} --help")]).current_dir(directory.path());
        finish(shell.env("PATH", path_with_labrys())).code != Some(0)
    };
    let refused: Vec<String> = commands.into_iter().filter(is_refused).collect();
    assert!(refused.is_empty(), "{refused:#?}");
}

#[test]
fn the_help_of_every_command_has_no_word_of_the_list() {
    let directory = tempfile::tempdir().unwrap();
    let help = |command: &str| run(directory.path(), &format!("{command} --help")).expect_code(0).stdout;
    let overview = help("");
    let listed = overview.lines().skip_while(|line| *line != "Commands:").skip(1);
    let listed = listed.take_while(|line| line.starts_with("  "));
    let commands = listed
        .filter_map(|line| line.strip_prefix("  ").filter(|rest| !rest.starts_with(' '))?.split(' ').next());
    let commands: Vec<&str> = commands.filter(|command| *command != "help").collect();
    assert!(commands.len() > 10, "{commands:?}");
    let of_commands = commands.into_iter().flat_map(|command| forbidden_in(command, &help(command)));
    let found: Vec<String> = forbidden_in("labrys", &overview).into_iter().chain(of_commands).collect();
    assert!(found.is_empty(), "{found:#?}");
}
