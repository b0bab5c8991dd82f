//! Progress on standard error: one redrawn line on a terminal, otherwise a line every few seconds.

use std::io::IsTerminal;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use labrys_harness::progress::{Phase, Progress};
use tokio::sync::watch;

const REDRAW_INTERVAL: Duration = Duration::from_millis(200);
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// Returns a progress bar that counts `items`, up to `total` if that is known. It is drawn only on a terminal.
pub fn counter(total: Option<u64>, items: &str) -> ProgressBar {
    let bar = ProgressBar::with_draw_target(total, ProgressDrawTarget::stderr());
    let position = if total.is_some() { "{pos}/{len}" } else { "{pos}" };
    if let Ok(style) =
        ProgressStyle::with_template(&format!("{{spinner}} {position} {items}  {{elapsed}}  {{msg}}"))
    {
        bar.set_style(style);
    }
    bar.enable_steady_tick(REDRAW_INTERVAL);
    bar
}

/// Shows the progress of a run until the sender of `updates` is dropped.
pub async fn show(mut updates: watch::Receiver<Progress>) {
    let terminal = std::io::stderr().is_terminal();
    let bar = ProgressBar::with_draw_target(None, ProgressDrawTarget::stderr());
    if let Ok(style) = ProgressStyle::with_template("{spinner} {wide_msg}") {
        bar.set_style(style);
    }
    let (mut phase, mut warned) = (None, 0);
    let mut ticker = tokio::time::interval(if terminal { REDRAW_INTERVAL } else { LOG_INTERVAL });
    loop {
        tokio::select! {
            changed = updates.changed() => {
                if changed.is_err() {
                    break;
                }
                let warnings = updates.borrow().warnings[warned..].to_vec();
                warned += warnings.len();
                warnings.iter().for_each(|warning| bar.suspend(|| eprintln!("labrys: warning: {warning}")));
                let new = updates.borrow().phase;
                if phase != Some(new) {
                    phase = Some(new);
                    if !terminal {
                        eprintln!("{}", updates.borrow().clone());
                    }
                }
            }
            _ = ticker.tick() => {
                let now = updates.borrow().clone();
                if terminal {
                    bar.set_message(crate::output::sanitized(&now.to_string()));
                    bar.tick();
                } else if now.phase == Phase::Running {
                    eprintln!("{now}");
                }
            }
        }
    }
    bar.finish_and_clear();
}
