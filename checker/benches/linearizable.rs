//! Benchmarks the linearizability checker and prints a table:
//! `cargo bench -p labrys-checker --bench linearizable [-- FILTER [auto|general|depth|breadth [MIB
//! [MS]]]]`.
//!
//! The histories are those of `cargo xtask bench check`, named `KIND/OPERATIONS/CLIENTS/CRASHED PER
//! MILLE/VIOLATION POSITION`. The number of configurations is machine-independent.

use std::time::{Duration, Instant};

use labrys_checker::linearizable::Algorithm;
use labrys_checker::{Budget, CheckConfig};
use labrys_seed::Seed;
use labrys_synthetic::{Object, Recipe, Values};

/// Returns the name, model and recipe of each benchmark.
fn rows() -> Vec<(String, &'static str, Recipe)> {
    let mut rows = Vec::new();
    let mut add = |kind: &str, operations, clients, crashed_per_mille, violation_at_percent| {
        let (model, values, has_cas) = match kind {
            "unique" => ("register", Values::Unique, false),
            _ => ("cas-register", Values::Below(5), true),
        };
        let object = Object::Register { values, has_cas };
        let keys = if kind == "keyed" { 30 } else { 1 };
        let recipe =
            Recipe { object, operations, clients, keys, crashed_per_mille, violation_at_percent };
        let position =
            violation_at_percent.map_or("valid".to_owned(), |position| format!("{position}%"));
        let name = format!("{kind}/{operations}/{clients}/{crashed_per_mille}/{position}");
        rows.push((name, model, recipe));
    };
    for position in [None, Some(50), Some(90)] {
        for kind in ["unique", "five"] {
            for clients in [5, 10, 15, 20, 40] {
                add(kind, 1_000, clients, 0, position);
            }
            add(kind, 10_000, 10, 0, position);
            add(kind, 100_000, 5, 0, position);
            add(kind, 2_000, 5, 20, position);
            add(kind, 2_000, 10, 50, position);
        }
        // A typical run of the harness: 30 s at 2,000 operations per second on thirty keys.
        for crashed_per_mille in [0, 5, 20] {
            add("keyed", 60_000, 10, crashed_per_mille, position);
            add("keyed", 60_000, 150, crashed_per_mille, position);
        }
    }
    rows
}

#[expect(clippy::disallowed_methods, reason = "a bench measures time")]
fn now() -> Instant {
    Instant::now()
}

fn main() {
    let mut arguments = std::env::args().skip(1).filter(|argument| !argument.starts_with("--"));
    let filter = arguments.next().unwrap_or_default();
    let algorithm = match arguments.next().as_deref() {
        None | Some("auto") => Algorithm::Auto,
        Some("general") => Algorithm::General,
        Some("best") => Algorithm::BestFirst,
        Some("plain") => Algorithm::Plain,
        Some("guided") => Algorithm::Guided,
        Some("merged") => Algorithm::Merged,
        Some("depth") => Algorithm::DepthFirst,
        Some("breadth") => Algorithm::BreadthFirst,
        Some(other) => {
            panic!("{other}: auto, general, best, plain, guided, merged, depth or breadth")
        }
    };
    let mut number =
        |default: u64| arguments.next().map_or(default, |text| text.parse().expect("a number"));
    let memory = (number(1 << 10) as usize) << 20;
    let time = Duration::from_millis(number(10_000));
    println!(
        "{:<28} {:<8} {:>10} {:>15} {:>8}",
        "history", "verdict", "ms", "configurations", "held MiB"
    );
    for (name, model, recipe) in rows().into_iter().filter(|(name, ..)| name.contains(&filter)) {
        let history = recipe.history(Seed(1)).expect("the history is long enough for a violation");
        let start = now();
        let clock = move || start.elapsed();
        let budget =
            Budget::unlimited().with_time_limit(&clock, time).with_memory_limit_bytes(memory);
        let mut config =
            CheckConfig::linearizable(model, None).expect("a built-in model").within(budget);
        config.context.algorithm = algorithm;
        let verdict = config.check(&history).expect("the model can interpret the history");
        let ms = start.elapsed().as_secs_f64() * 1e3;
        let total = |name: &str| -> u64 {
            let partitions = verdict.checks[0].partitions.iter();
            partitions.filter_map(|partition| partition.statistics.get(name)?.as_u64()).sum()
        };
        let validity = verdict.validity.name();
        println!(
            "{name:<28} {validity:<8} {ms:>10.2} {:>15} {:>8}",
            total("configurations"),
            total("peak-bytes") >> 20
        );
    }
}
