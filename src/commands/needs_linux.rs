//! On other systems, this module takes the place of each command that needs Linux.

use std::ffi::OsString;

use anyhow::anyhow;

use crate::exit::{Failure, Outcome};

const MESSAGE: &str = "this command needs Linux. Run it in a Linux virtual machine or container. \
                       `labrys check`, `convert` and `report` work here";

// Accepts anything, so that the user is not told that an option is unknown.
#[derive(clap::Args)]
#[command(disable_help_flag = true, after_help = MESSAGE)]
pub struct Arguments {
    #[arg(hide = true, trailing_var_arg = true, allow_hyphen_values = true)]
    _words: Vec<OsString>,
}

pub fn run<A>(_arguments: A) -> Outcome {
    Err(Failure::environment(anyhow!(MESSAGE)))
}

#[cfg(test)]
mod tests {
    use clap::{Args, Command, FromArgMatches};

    use super::*;

    #[test]
    fn any_arguments_give_the_message_and_exit_code_255() {
        for line in ["test", "test --help", "test --system etcd --json", "test a.toml -- pytest -x"]
        {
            let command = Arguments::augment_args(Command::new("test"));
            let matches = command.try_get_matches_from(line.split(' ')).unwrap();
            let failure = run(Arguments::from_arg_matches(&matches).unwrap()).unwrap_err();
            assert_eq!(failure.code, 255, "{line}");
            assert!(failure.message().contains("needs Linux"), "{line}");
        }
    }
}
