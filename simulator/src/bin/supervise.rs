//! Runs a command deterministically: `supervise SEED DIRECTORY /absolute/program ARGUMENTS…`.
//!
//! The command runs in a copy of `DIRECTORY`, which afterwards also has its output and its trace.
//! The result is printed as JSON.

#[cfg(not(target_os = "linux"))]
fn main() -> Result<(), &'static str> {
    Err("this program needs Linux")
}

#[cfg(target_os = "linux")]
fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [seed, directory, program, arguments @ ..] = &arguments[..] else {
        return Err("usage: supervise SEED DIRECTORY PROGRAM ARGUMENTS…".into());
    };
    let config = labrys_simulator::Config {
        seed: seed.parse()?,
        // 2027-01-01, so that a seed gives the same run on any day.
        date: std::time::UNIX_EPOCH + std::time::Duration::from_secs(1_798_761_600),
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
        online_checker: None,
        caches: Default::default(),
        copied: Vec::new(),
        busy_loops: None,
        trace: format!("{directory}.trace").into(),
        spin_limit: std::time::Duration::from_secs(2),
        probes: Default::default(),
    };
    println!("{}", serde_json::to_string(&labrys_simulator::run(&config))?);
    Ok(())
}
