//! The commands of the binary. This is a module of `main.rs`, not of the library.

use std::error::Error;
use std::io::Write;
use std::path::Path;
use std::process::ExitCode;

use clap::Parser;
use labrys_raft::Defect;
use labrys_store::ctl::{self, CtlArguments};
use labrys_store::exit::Exit;
use labrys_store::gateway::{Gateway, GatewayOptions};
use labrys_store::logging;
use labrys_store::options::{Arguments, Command, Flags, GatewayFlags, resolve, resolve_gateway};
use labrys_store::server::{Fatal, Server, ServerOptions, create_from_backup};
use tokio::signal::unix::{SignalKind, signal};
use tracing::{error, info};

/// The `target` of these log events: the program, not this module.
const TARGET: &str = env!("CARGO_CRATE_NAME");

pub fn main() -> ExitCode {
    run().into()
}

fn run() -> Exit {
    let arguments = match Arguments::try_parse() {
        Ok(arguments) => arguments,
        Err(error) => return usage(&error),
    };
    match arguments.command {
        Some(Command::Defects) => return list_defects(),
        Some(Command::Ctl(arguments)) => return run_ctl(*arguments),
        Some(Command::Gateway(flags)) => return run_gateway(*flags),
        Some(Command::Restore { backup, flags }) => return restore(&backup, *flags),
        None => {}
    }
    match resolve(arguments.flags, allows) {
        Ok(options) => run_service(serve(&options)),
        Err(error) => print_error(Exit::Usage, &error),
    }
}

/// Returns whether an opt-in environment variable is set.
fn allows(variable: &str) -> bool {
    std::env::var_os(variable).is_some_and(|value| value == "1")
}

fn run_service(service: impl Future<Output = Exit>) -> Exit {
    logging::start();
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    match runtime {
        Ok(runtime) => {
            let exit = runtime.block_on(service);
            runtime.shutdown_background();
            exit
        }
        Err(error) => print_error(Exit::System, &error),
    }
}

/// Listens for SIGTERM and SIGINT from now on. The future ends with the first of them.
fn next_signal() -> std::io::Result<impl Future<Output = ()>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    })
}

fn restore(backup: &Path, flags: Flags) -> Exit {
    match resolve(flags, allows).map(|options| create_from_backup(backup, &options)) {
        Ok(Ok(())) => Exit::Success,
        Ok(Err(error)) => print_error(Exit::from(&error), &error),
        Err(error) => print_error(Exit::Usage, &error),
    }
}

fn run_gateway(flags: GatewayFlags) -> Exit {
    let address = flags.listen.clone();
    match resolve_gateway(flags, allows) {
        Ok(options) => run_service(serve_gateway(&address, options)),
        Err(error) => print_error(Exit::Usage, &error),
    }
}

/// A gateway stops at once on a signal: it has nothing to flush, and others resolve its locks. It
/// logs as node 0.
async fn serve_gateway(address: &str, options: GatewayOptions) -> Exit {
    let gateway = match Gateway::new(options) {
        Ok(gateway) => gateway,
        Err(error) => return print_error(Exit::Usage, &error),
    };
    let Ok(signalled) = next_signal() else {
        return fatal(0, Exit::System, "cannot listen for signals");
    };
    let listener = match tokio::net::TcpListener::bind(address).await {
        Ok(listener) => listener,
        Err(error) => {
            return fatal(0, Exit::Listen, &format!("cannot listen on {address}: {error}"));
        }
    };
    info!(target: TARGET, event = "listening", node = 0, address, "serving as a gateway");
    tokio::select! {
        Err(error) = gateway.serve(listener) => fatal(0, Exit::Other, &error),
        () = signalled => Exit::Success,
    }
}

/// Prints a usage error as one line on stderr, or the output of `--help` or `--version` on stdout.
fn usage(error: &clap::Error) -> Exit {
    if !error.use_stderr() {
        return if error.print().is_ok() { Exit::Success } else { Exit::Other };
    }
    let text = error.to_string();
    let paragraph: Vec<&str> =
        text.lines().take_while(|line| !line.trim().is_empty()).map(str::trim).collect();
    eprintln!("{}; see labrys-store --help", paragraph.join(" "));
    Exit::Usage
}

fn print_error(exit: Exit, error: &dyn Error) -> Exit {
    eprintln!("error: {error}");
    exit
}

fn list_defects() -> Exit {
    let line = |defect: &Defect| {
        let mark = defect.etcd_lacks().map(|what| format!(" [not through etcd's API: {what}]"));
        format!("{:38} {}{}\n", defect.name(), defect.describe(), mark.unwrap_or_default())
    };
    let lines: String = Defect::ALL.iter().map(line).collect();
    match std::io::stdout().write_all(lines.as_bytes()) {
        Ok(()) => Exit::Success,
        Err(_) => Exit::Other,
    }
}

fn run_ctl(arguments: CtlArguments) -> Exit {
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return print_error(Exit::System, &error),
    };
    match runtime.block_on(ctl::run(arguments)) {
        Ok(()) => Exit::Success,
        Err(error) => print_error(Exit::from(&error), &error),
    }
}

async fn serve(options: &ServerOptions) -> Exit {
    let node = options.raft.id.0;
    let version = env!("CARGO_PKG_VERSION");
    let data_dir = options.data_dir.display().to_string();
    let defects: Vec<&str> = options.raft.defects.iter().map(|defect| defect.name()).collect();
    info!(
        target: TARGET,
        event = "starting",
        node,
        version,
        data_dir,
        defects = defects.join(","),
        "starting"
    );
    let Ok(signalled) = next_signal() else {
        return fatal(node, Exit::System, "cannot listen for signals");
    };
    let listener = match std::net::TcpListener::bind(&options.listen) {
        Ok(listener) => listener,
        Err(error) => {
            return fatal(
                node,
                Exit::Listen,
                &format!("cannot listen on {}: {error}", options.listen),
            );
        }
    };
    let mut server = match Server::start(listener, options) {
        Ok(server) => server,
        Err(error) => return fatal(node, Exit::from(&error), &error.to_string()),
    };
    let failure = tokio::select! {
        failure = server.failed() => failure,
        () = signalled => return stop(node, server).await,
    };
    let exit = failed(node, &failure);
    // Exit immediately, so that nothing more is acknowledged.
    std::process::exit(exit as i32);
}

async fn stop(node: u64, server: Server) -> Exit {
    info!(target: TARGET, event = "stopping", node, "stopping on a signal");
    match server.stop().await {
        Ok(()) => {
            info!(target: TARGET, event = "stopped", node, "stopped");
            Exit::Success
        }
        Err(failure) => failed(node, &failure),
    }
}

fn failed(node: u64, failure: &Fatal) -> Exit {
    fatal(node, Exit::from(failure), &failure.to_string())
}

fn fatal(node: u64, exit: Exit, error: &str) -> Exit {
    error!(target: TARGET, event = "fatal", node, exit_code = exit as u64, error, "FATAL: {error}");
    exit
}
