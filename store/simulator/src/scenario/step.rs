//! The steps of a scenario script, and their parser.
//!
//! - `start all`: starts every process.
//! - `elect n2`: advances n2's clock past its election timeout, and waits for the result.
//! - `timeout n2`: like `elect`, but does not wait for the result.
//! - `client c1 at n1: write x 1`: c1, bound to n1, starts an operation (also `read x`,
//!   `cas x 1 2`).
//! - `wait for c1`: waits until c1's operation completes.
//! - `cut n1 -> n2`, `cut off n1`, `cut n1 n2 | n3`: drops messages on a link, from and to a node,
//!   or between two groups.
//! - `heal`: ends all cuts, holds and slow disks, and cancels any pending `lose the reply`.
//! - `hold n1 -> n2`, `deliver n1 -> n2`: holds back the messages on a link; releases them.
//! - `pause n1`, `resume n1`, `kill n1`, `power-cut n1`, `restart n1`: process faults; a power cut
//!   loses unsynced writes.
//! - `pause n1 in its next step`: pauses n1 after it next handles its inputs, but before it sends
//!   or writes anything as a result.
//! - `slow-disk n1 500ms`: adds this latency to every sync.
//! - `lose the reply to c1`: drops the next reply to c1.
//! - `clock n1 +5s`, `drift n1 -20%`: advances the clock; changes its rate.
//! - `transfer n1 -> n2`: asks the leader n1 to transfer leadership to n2.
//! - `remove n5 at n1`: asks the leader n1 to remove n5 from the cluster.
//! - `expect n1 to lead`: makes the run *unavailable* unless n1 is the leader.
//! - `advance 100ms`: advances time.
//! - `settle`: ends all faults, and waits until all nodes follow one leader and have applied its
//!   commits.
//!
//! Nodes and clients are numbered from 1 in scripts, and from 0 in the code.

use labrys_history::Value;
use labrys_workloads::Op;

/// One line of a script. See the table in the module documentation.
#[derive(Clone, Debug, PartialEq)]
pub enum ScriptLine {
    StartAll,
    Elect(usize),
    Timeout(usize),
    Client { client: usize, node: usize, op: Op },
    WaitFor(usize),
    Cut(usize, usize),
    CutOff(usize),
    Split(Vec<usize>, Vec<usize>),
    Heal,
    Hold(usize, usize),
    Deliver(usize, usize),
    Pause(usize),
    PauseMidway(usize),
    Resume(usize),
    Kill(usize),
    PowerCut(usize),
    Restart(usize),
    SlowDisk(usize, u64),
    LoseReply(usize),
    Clock(usize, u64),
    Drift(usize, i32),
    Transfer(usize, usize),
    Remove { member: usize, leader: usize },
    ExpectLeader(usize),
    Advance(u64),
    Settle,
}

impl ScriptLine {
    /// Parses a line for a cluster of `nodes` nodes.
    pub fn parse(line: &str, nodes: usize) -> Result<ScriptLine, String> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let node = |word: &str| match numbered(word, 'n') {
            Some(node) if node < nodes => Ok(node),
            _ => Err(format!("`{word}` is not a node. Use n1 to n{nodes}")),
        };
        let client = |word: &str| {
            numbered(word, 'c')
                .filter(|client| *client < 64)
                .ok_or_else(|| format!("`{word}` is not a client. Use c1 to c64"))
        };
        Ok(match words[..] {
            ["start", "all"] => ScriptLine::StartAll,
            ["elect", one] => ScriptLine::Elect(node(one)?),
            ["timeout", one] => ScriptLine::Timeout(node(one)?),
            ["client", client_name, "at", node_name, ref what @ ..] => {
                let node_name = node_name
                    .strip_suffix(':')
                    .ok_or("a colon is missing after the node: client c1 at n1: read x")?;
                ScriptLine::Client {
                    client: client(client_name)?,
                    node: node(node_name)?,
                    op: operation(what)?,
                }
            }
            ["wait", "for", client_name] => ScriptLine::WaitFor(client(client_name)?),
            ["cut", "off", one] => ScriptLine::CutOff(node(one)?),
            ["cut", from, "->", to] => ScriptLine::Cut(node(from)?, node(to)?),
            ["cut", ref sides @ ..] if sides.contains(&"|") => {
                let side = |words: &[&str]| {
                    words.iter().map(|word| node(word)).collect::<Result<Vec<usize>, String>>()
                };
                let mut sides = sides.split(|word| *word == "|").map(side);
                match (sides.next(), sides.next(), sides.next()) {
                    (Some(one), Some(other), None) => ScriptLine::Split(one?, other?),
                    _ => return Err("a cut has two sides: cut n1 n2 | n3".to_owned()),
                }
            }
            ["heal"] => ScriptLine::Heal,
            ["hold", from, "->", to] => ScriptLine::Hold(node(from)?, node(to)?),
            ["deliver", from, "->", to] => ScriptLine::Deliver(node(from)?, node(to)?),
            ["pause", one] => ScriptLine::Pause(node(one)?),
            ["pause", one, "in", "its", "next", "step"] => ScriptLine::PauseMidway(node(one)?),
            ["resume", one] => ScriptLine::Resume(node(one)?),
            ["kill", one] => ScriptLine::Kill(node(one)?),
            ["power-cut", one] => ScriptLine::PowerCut(node(one)?),
            ["restart", one] => ScriptLine::Restart(node(one)?),
            ["slow-disk", one, by] => ScriptLine::SlowDisk(node(one)?, milliseconds(by)?),
            ["lose", "the", "reply", "to", client_name] => {
                ScriptLine::LoseReply(client(client_name)?)
            }
            ["clock", one, by] => ScriptLine::Clock(
                node(one)?,
                milliseconds(by.strip_prefix('+').ok_or("clocks only jump ahead: +5s")?)?,
            ),
            ["drift", one, by] => ScriptLine::Drift(node(one)?, percent(by)?),
            ["remove", member, "at", leader] => {
                ScriptLine::Remove { member: node(member)?, leader: node(leader)? }
            }
            ["expect", one, "to", "lead"] => ScriptLine::ExpectLeader(node(one)?),
            ["transfer", from, "->", to] => ScriptLine::Transfer(node(from)?, node(to)?),
            ["advance", by] => ScriptLine::Advance(milliseconds(by)?),
            ["settle"] => ScriptLine::Settle,
            _ => {
                return Err(format!(
                    "`{line}` is not a step; store/simulator/src/scenario/step.rs lists them"
                ));
            }
        })
    }
}

fn numbered(word: &str, letter: char) -> Option<usize> {
    word.strip_prefix(letter)?.parse::<usize>().ok()?.checked_sub(1)
}

/// Parses a duration such as `100ms` or `5s`.
fn milliseconds(word: &str) -> Result<u64, String> {
    let (digits, unit) =
        word.split_at(word.find(|c: char| !c.is_ascii_digit()).unwrap_or(word.len()));
    match (digits.parse::<u32>(), unit) {
        (Ok(number), "ms") => Ok(u64::from(number)),
        (Ok(number), "s") => Ok(u64::from(number) * 1000),
        _ => Err(format!("`{word}` is not a duration. Use e.g. 100ms or 5s")),
    }
}

/// Parses a drift such as `-20%` or `+5%`.
fn percent(word: &str) -> Result<i32, String> {
    let number = word.strip_suffix('%').and_then(|number| number.parse().ok());
    let in_range = number.filter(|percent| (-100..=1000).contains(percent));
    in_range.ok_or_else(|| format!("`{word}` is not a drift. Use e.g. -20% or +5%"))
}

fn operation(words: &[&str]) -> Result<Op, String> {
    let number = |word: &str| {
        word.parse::<i64>().map(Value::Int).map_err(|_| format!("`{word}` is not an integer"))
    };
    let (f, key, value) = match words {
        ["read", key] => ("read", key, Value::Nil),
        ["write", key, value] => ("write", key, number(value)?),
        ["cas", key, from, to] => {
            ("cas", key, Value::Vector([number(from)?, number(to)?].into_iter().collect()))
        }
        _ => {
            return Err(format!(
                "`{}` is not an operation. Use e.g. read x, write x 1 or cas x 1 2",
                words.join(" ")
            ));
        }
    };
    Ok(Op::new(f, value).on_key(Value::from(*key)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_are_parsed_and_invalid_ones_are_refused_with_the_reason() {
        assert_eq!(ScriptLine::parse("cut n1 -> n3", 3), Ok(ScriptLine::Cut(0, 2)));
        assert_eq!(ScriptLine::parse("slow-disk n2 500ms", 3), Ok(ScriptLine::SlowDisk(1, 500)));
        assert_eq!(ScriptLine::parse("clock n2 +5s", 3), Ok(ScriptLine::Clock(1, 5_000)));
        assert_eq!(
            ScriptLine::parse("cut n1 n2 | n3", 3),
            Ok(ScriptLine::Split(vec![0, 1], vec![2]))
        );
        assert_eq!(ScriptLine::parse("drift n1 -20%", 3), Ok(ScriptLine::Drift(0, -20)));
        assert_eq!(
            ScriptLine::parse("pause n1 in its next step", 3),
            Ok(ScriptLine::PauseMidway(0))
        );
        assert_eq!(
            ScriptLine::parse("remove n3 at n1", 3),
            Ok(ScriptLine::Remove { member: 2, leader: 0 })
        );
        let op = Op::new("write", Value::Int(1)).on_key(Value::from("x"));
        assert_eq!(
            ScriptLine::parse("client c1 at n2: write x 1", 3),
            Ok(ScriptLine::Client { client: 0, node: 1, op })
        );
        let refused = |line: &str| ScriptLine::parse(line, 3).unwrap_err();
        assert!(refused("kill n4").contains("n1 to n3"));
        assert!(refused("kill n0").contains("n1 to n3"));
        assert!(refused("client c1 at n2: increment x").contains("read x"));
        assert!(refused("client c1 at n2 read x").contains("colon"));
        assert!(refused("advance 5").contains("100ms"));
        assert!(refused("cut n1 | n2 | n3").contains("two sides"));
        assert!(refused("drift n1 -200%").contains("-20%"));
        assert!(refused("panic").contains("not a step"));
    }
}
