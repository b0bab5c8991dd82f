//! Advice that no generated history provokes, because it concerns a mistake of the user or a
//! peculiarity of one model.

use crate::common::{INVALID, UNKNOWN, USAGE};
use crate::habits::Files;
use crate::user::User;

/// An input that makes Labrys propose an option.
struct Hint {
    /// The operations, separated by `; `. Each is `PROCESS,FUNCTION,ARGUMENT,RESULT,STATUS`. If it
    /// has a line break, this is the file.
    history: &'static str,
    arguments: &'static str,
    /// The exit code without the proposed option.
    code: i32,
    /// The option that must be proposed.
    option: &'static str,
    /// The exit code with the proposed option.
    announced: i32,
}

const fn hint(
    history: &'static str,
    arguments: &'static str,
    code: i32,
    option: &'static str,
    announced: i32,
) -> Hint {
    Hint { history, arguments, code, option, announced }
}

const HINTS: &[Hint] = &[
    hint("0,write,1,,ok; 1,read,,,fail", "", UNKNOWN, "--allow-vacuous", 0),
    hint("0,add,2,2,ok; 0,add,3,5,ok; 1,read,,5,ok", "", USAGE, "--function", 0),
    hint("0,add,2,2,ok; 0,add,3,3,ok; 1,read,,5,ok", "", USAGE, "--function", INVALID),
    hint(
        "0,transfer,TRANSFER,,ok; 0,read,,\"[-5,105]\",ok",
        "--model bank",
        INVALID,
        "--initial",
        0,
    ),
    hint(
        "0,read,,\"[9,1]\",ok; 0,transfer,TRANSFER,,ok; 1,read,,\"[9,1]\",ok",
        "",
        INVALID,
        "--model",
        0,
    ),
    hint(
        "0,read,,\"[9,1]\",ok; 0,transfer,TRANSFER,,ok; 1,read,,\"[9,1]\",ok",
        "--model bank",
        0,
        "--model",
        INVALID,
    ),
    hint("0,add,1,,ok; 1,read,,[],ok; 1,read,,[1],ok", "--model set-full", 0, "--model", INVALID),
    hint("w 0 1\n===\nr 0 1\n", "", UNKNOWN, "--consistency", 0),
];

fn file(history: &str) -> String {
    if history.contains('\n') {
        return history.to_owned();
    }
    let row =
        |(position, operation)| format!("{operation},{},{}\n", 2 * position, 2 * position + 1);
    "client,op,value,result,status,start,end\n".to_owned()
        + &history
            .split("; ")
            .enumerate()
            .map(row)
            .collect::<String>()
            .replace("TRANSFER", r#""{""from"":0,""to"":1,""amount"":5}""#)
}

#[test]
fn each_hint_does_what_it_announces() {
    let follow = |hint: &Hint| {
        let user = User::with(&Files::from([("history".to_owned(), file(hint.history).into())]));
        let answer = user.check(
            format!("history {}", hint.arguments).split_whitespace().map(str::to_owned).collect(),
        );
        answer.expect_code(hint.code)?;
        let proposal = answer
            .proposals()
            .into_iter()
            .find(|proposal| proposal.arguments.join(" ").contains(hint.option));
        let proposal = proposal
            .ok_or_else(|| answer.complaint(&format!("expected a proposal of {}", hint.option)))?;
        user.check(proposal.arguments).expect_code(hint.announced)
    };
    let failure = |hint: &Hint| Some(format!("FAILED {}: {}", hint.history, follow(hint).err()?));
    let failures: Vec<String> = HINTS.iter().filter_map(failure).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
