//! `cargo xtask store explore`: bounded model checking of a small Raft cluster.

use std::path::PathBuf;

use labrys_config::files::write_file;
use labrys_history::History;
use labrys_raft::Defect;
use labrys_reports::lamport::{Window, svg};
use labrys_store_simulator::diagram::{self, Run};
use labrys_store_simulator::explore::{Bounds, Explored, Found, explore};

use crate::{Outcome, print_json, usage};

const EXAMPLES: &str = "Examples:
  cargo xtask store explore                every state of 3 nodes up to term 3
  cargo xtask store explore --terms 2 --restarts 1 --defect vote-not-persisted
  cargo xtask store explore --terms 4 --timeouts 5 --from-leader --defect \
    commit-prior-term-by-count

The last one finds Figure 8 of the Raft paper.

See docs/scenarios.md. Exit codes: 0 no violation within the bounds, 1 a violation (printed with \
    a shortest path to it), 2 too many states.";

#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Arguments {
    /// Number of nodes, 2 or 3
    #[arg(long, default_value_t = Bounds::default().nodes)]
    nodes: usize,
    /// Highest election term, 1 to 7
    #[arg(long, default_value_t = Bounds::default().highest_term)]
    terms: u64,
    /// Maximum number of election timeouts [default: as many as the terms allow]
    #[arg(long)]
    timeouts: Option<u8>,
    /// Maximum number of restarts
    #[arg(long, default_value_t = Bounds::default().restarts)]
    restarts: u8,
    /// Maximum number of steps [default: no limit]
    #[arg(long)]
    depth: Option<usize>,
    /// Start with n1 as the leader of term 1, elected by n2, instead of before the first election
    #[arg(long)]
    from_leader: bool,
    /// Maximum number of states; each takes about 100 bytes of memory
    #[arg(long, default_value_t = Bounds::default().states)]
    states: usize,
    /// Enable a known bug of the store; repeatable
    #[arg(long, value_name = "NAME")]
    defect: Vec<Defect>,
    /// Write a message diagram of the violation to this file
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
    /// Print the result as JSON on standard output
    #[arg(long)]
    json: bool,
}

pub fn run(arguments: &Arguments) -> Outcome {
    let bounds = Bounds {
        nodes: arguments.nodes,
        from_leader: arguments.from_leader,
        highest_term: arguments.terms,
        depth: arguments.depth.unwrap_or(usize::MAX),
        timeouts: arguments.timeouts,
        restarts: arguments.restarts,
        states: arguments.states,
    };
    let explored =
        explore(&bounds, arguments.defect.iter().copied().collect()).map_err(usage("explore"))?;
    if let (Some(file), Some(found)) = (&arguments.svg, &explored.violation) {
        write_file(file, draw(arguments, found))?;
    }
    if arguments.json {
        print_json(&explored)?;
    } else {
        print_result(&explored);
    }
    Ok(match explored {
        Explored { violation: Some(_), .. } => 1,
        Explored { gave_up: true, .. } => 2,
        _ => 0,
    })
}

fn draw(arguments: &Arguments, found: &Found) -> String {
    let defects: Vec<&str> = arguments.defect.iter().map(|defect| defect.name()).collect();
    let with =
        if defects.is_empty() { String::new() } else { format!(" with {}", defects.join(", ")) };
    let title = format!("{} violated{with}, in {} steps", found.property, found.steps.len());
    let trace = &found.trace;
    let history = &History::default();
    let run = Run { nodes: arguments.nodes, threads: 0, clients: &[], trace, history };
    svg(&diagram::of_run(&title, &run), Window::whole(usize::MAX))
}

fn print_result(explored: &Explored) {
    let Explored { states, transitions, node_states, messages, by_depth, .. } = explored;
    println!(
        "{states} cluster states ({node_states} node states, {messages} messages), {transitions} \
         transitions, depth {}",
        by_depth.len() - 1
    );
    match &explored.violation {
        Some(Found { property, what, steps, .. }) => {
            println!("\n{property} is violated after {} steps: {what}", steps.len());
            for (number, step) in steps.iter().enumerate() {
                println!("{:>4}  {step}", number + 1);
            }
        }
        None if explored.is_complete => {
            println!("no violation: every state within these bounds was checked")
        }
        None if explored.gave_up => {
            println!("no violation so far, but the search reached the limit of --states")
        }
        None => println!("no violation within --depth steps"),
    }
}
