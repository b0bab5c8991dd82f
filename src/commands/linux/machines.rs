//! Asks the machines that `--hosts` only names, and shows which are slow to answer.

use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use labrys_config::inventory::Inventory;
use labrys_testbed::awaited_machines;

use crate::exit::Failure;

const FIRST_NOTE: Duration = Duration::from_secs(2);
const NOTE_INTERVAL: Duration = Duration::from_secs(15);

pub(super) fn discover(inventory: &mut Inventory) -> Result<(), Failure> {
    if !inventory.has_only_names {
        return Ok(());
    }
    let (working, ended) = channel::<()>();
    std::thread::scope(|scope| {
        scope.spawn(move || {
            let mut pause = FIRST_NOTE;
            while ended.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
                awaited_machines().inspect(|awaited| eprintln!("labrys: {awaited}"));
                pause = NOTE_INTERVAL;
            }
        });
        let _working = working;
        labrys_testbed::discover(inventory).map_err(Failure::of)
    })
}
