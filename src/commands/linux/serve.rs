//! `labrys serve`: a local web server for a directory of runs.

use std::net::{Ipv4Addr, TcpListener};
use std::path::PathBuf;

use anyhow::{Context, anyhow};

use crate::exit::{Failure, Outcome};

const EXAMPLES: &str = "Examples:
  labrys serve                   the runs in labrys-runs, at http://127.0.0.1:8080/
  labrys serve nightly --port 0  another directory, on any free port

The server listens only on 127.0.0.1, changes nothing, and serves no file outside DIR. It has no \
    login, so other users of this machine can read the runs. It runs until it is interrupted. See \
    docs/reports.md.
Exit codes: 254 usage error or not a directory, 255 the port is not available.";

#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Arguments {
    /// Directory of runs
    #[arg(value_name = "DIR", default_value = "labrys-runs")]
    directory: PathBuf,
    /// Port to listen on; 0 picks a free one
    #[arg(long, default_value_t = 8080)]
    port: u16,
}

pub fn run(Arguments { directory, port }: &Arguments) -> Outcome {
    if directory.is_file() || directory.join("test.toml").exists() {
        let problem = anyhow!(
            "{} is not a directory of runs. Give the --out of `labrys test`",
            directory.display()
        );
        return Err(Failure::usage(problem));
    }
    if !directory.exists() {
        eprintln!("{} does not exist yet. Its runs will appear as they begin", directory.display());
    }
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, *port))
        .with_context(|| format!("cannot listen on port {port} (choose another with --port)"))?;
    println!("http://{}/", listener.local_addr().context("reading the port")?);
    labrys_campaign::server::serve(listener, directory)?;
    Ok(0)
}
