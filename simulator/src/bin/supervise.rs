//! Runs a command deterministically: `supervise SEED DIRECTORY /absolute/program ARGUMENTS…`.
//!
//! The command runs in a copy of `DIRECTORY`, which afterwards also has its output and its trace. The result is printed as JSON.

use std::path::PathBuf;
use std::time::Duration;

use labrys_simulator::Config;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [seed, directory, program, arguments @ ..] = &arguments[..] else {
        return Err("usage: supervise SEED DIRECTORY PROGRAM ARGUMENTS…".into());
    };
    let config = Config {
        seed: seed.parse()?,
        date: labrys_simulator::next_midnight(),
        program: program.into(),
        arguments: arguments.to_vec(),
        environment: vec![("PATH".to_owned(), "/usr/local/bin:/usr/bin:/bin".to_owned())],
        addresses: vec![[10, 0, 0, 254].into()],
        directory: directory.into(),
        visible: Vec::new(),
        hidden: Vec::new(),
        mirrored: Vec::new(),
        input: String::new(),
        here: None,
        moved: Default::default(),
        stalls: None,
        trace: PathBuf::from(format!("{directory}.trace")),
        spin_limit: Duration::from_secs(2),
        probes: Default::default(),
    };
    println!("{}", serde_json::to_string(&labrys_simulator::run(&config))?);
    Ok(())
}
