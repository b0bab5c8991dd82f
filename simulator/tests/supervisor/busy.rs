//! Generated programs in which threads are busy while another waits, on Linux and in the simulator.
//!
//! A program is a list of *rounds*, which the files in `programs/busy/` perform. The round
//! `allocate,clock:sleep:50` starts a thread for each of two shapes of loops, sleeps for 50 ms,
//! takes a lock, and stops the threads. It then prints how many milliseconds that has taken.

use std::process::Command;

use labrys_prerequisites::requires;
use labrys_seed::Seed;
use rand::RngExt as _;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use tempfile::TempDir;

use crate::{PYTHON, Run, programs};

const SHAPES: &str = "spin count allocate collect clock yield lock hold nap call exchange";
const WAITS: [&str; 4] = ["sleep", "timer", "socket", "timeout"];

/// A round that ends this much too late, in virtual time, has starved. Linux needs up to 0.2 s.
const MAX_DELAY_MS: u64 = 3_000;

struct Language {
    /// Has the compiled program.
    directory: TempDir,
    command: Vec<&'static str>,
    /// The shapes that make system calls or read a clock, so that no real timer is needed.
    exact_shapes: &'static str,
}

impl Language {
    fn go(processors: &'static str) -> Language {
        let directory = TempDir::new().unwrap();
        let mut go = Command::new("go");
        go.env("CGO_ENABLED", "0").args(["build", "-o"]).arg(directory.path().join("busy"));
        succeed(go.arg(programs().join("busy/busy.go")));
        let exact_shapes = "allocate collect clock yield hold nap call exchange";
        Language { directory, command: vec!["env", processors, "./busy"], exact_shapes }
    }

    fn java() -> Language {
        let directory = TempDir::new().unwrap();
        let mut javac = Command::new("javac");
        succeed(javac.arg("-d").arg(directory.path()).arg(programs().join("busy/Busy.java")));
        let exact_shapes = "collect clock yield hold nap call exchange";
        Language { directory, command: vec!["java", "Busy"], exact_shapes }
    }

    fn python() -> Language {
        let directory = TempDir::new().unwrap();
        std::fs::copy(programs().join("busy/busy.py"), directory.path().join("busy.py")).unwrap();
        let exact_shapes = "clock yield hold nap call exchange";
        Language { directory, command: vec![PYTHON, "-SB", "busy.py"], exact_shapes }
    }

    /// Asserts that a program with each of the `shapes` ends as on Linux, and returns its run.
    fn compare(&self, seed: u64, shapes: &str) -> Run {
        let rounds = generate(seed, shapes);
        let mut linux = Command::new(self.command[0]);
        let real =
            succeed(linux.args(&self.command[1..]).args(&rounds).current_dir(&self.directory));
        let run = self.simulate(seed, &rounds);
        for output in [real, run.output()] {
            let ended: Vec<_> = delays(&output).into_iter().map(|(round, _)| round).collect();
            assert_eq!(ended, rounds, "seed {seed}");
        }
        run
    }

    fn simulate(&self, seed: u64, rounds: &[String]) -> Run {
        let mut arguments = vec!["on_node.py"];
        arguments.extend(&self.command);
        arguments.extend(rounds.iter().map(String::as_str));
        let files = self.directory.path().read_dir().unwrap();
        Run::with_files(seed, &arguments, files.map(|file| file.unwrap().path()).collect())
    }

    fn expect_prompt_and_exact(&self, seed: u64) {
        let run = self.compare(seed, self.exact_shapes);
        let output = run.output();
        let is_prompt = delays(&output).iter().all(|(_, delay_ms)| *delay_ms < MAX_DELAY_MS);
        assert!(is_prompt, "seed {seed}:\n{output}");
        let again = self.simulate(seed, &generate(seed, self.exact_shapes));
        assert_eq!((again.output(), again.digest()), (output, run.digest()), "seed {seed}");
    }
}

fn succeed(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Returns a round for each shape, in a third of which another loop runs too.
fn generate(seed: u64, shapes: &str) -> Vec<String> {
    let mut rng = Seed(seed).rng();
    let mut shapes: Vec<_> = shapes.split(' ').collect();
    shapes.shuffle(&mut rng);
    let round = |shape: &&str| {
        let mut loops = vec![*shape];
        if rng.random_ratio(1, 3) {
            loops.extend(shapes.choose(&mut rng));
        }
        let wait = WAITS.choose(&mut rng).unwrap();
        format!("{}:{wait}:{}", loops.join(","), rng.random_range(15..=50))
    };
    shapes.iter().map(round).collect()
}

/// Returns each round of an output, and by how many milliseconds it has exceeded its wait.
fn delays(output: &str) -> Vec<(String, u64)> {
    let delay = |line: &str| {
        let (round, taken) = line.split_once(' ')?;
        let wait_ms: u64 = round.rsplit(':').next()?.parse().ok()?;
        // Java rounds its timeouts to milliseconds.
        Some((round.to_owned(), (taken.parse::<u64>().ok()? + 1).checked_sub(wait_ms)?))
    };
    output.lines().map(|line| delay(line).unwrap_or_else(|| panic!("too early: {line}"))).collect()
}

#[test]
#[requires("/usr/bin/python3", "go")]
fn busy_goroutines_starve_no_other() {
    let go = Language::go("GOMAXPROCS=1");
    go.expect_prompt_and_exact(1);
    // Alone, this loop makes calls only while the world is stopped.
    go.simulate(1, &WAITS.map(|wait| format!("allocate:{wait}:50"))).output();
}

#[test]
#[requires("/usr/bin/python3", "javac")]
fn busy_threads_of_java_starve_no_other() {
    Language::java().expect_prompt_and_exact(1);
}

#[test]
#[requires("/usr/bin/python3")]
fn busy_threads_of_python_starve_no_other() {
    Language::python().expect_prompt_and_exact(1);
}

#[test]
#[requires("/usr/bin/python3", "go", "javac")]
#[ignore = "slow: many seeds, and loops without calls, each of which computes for seconds"]
fn all_shapes_of_busy_loops_end_with_many_seeds() {
    let [go, parallel_go] = ["GOMAXPROCS=1", "GOMAXPROCS=2"].map(Language::go);
    for language in [go, parallel_go, Language::java(), Language::python()] {
        (2..6).for_each(|seed| language.expect_prompt_and_exact(seed));
        language.compare(1, SHAPES);
    }
}
