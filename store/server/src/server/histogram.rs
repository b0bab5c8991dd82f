//! [`Histogram`]: durations, counted for Prometheus.

use std::fmt::Write as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The bounds double from this one to 8 s. The last bucket has no bound.
const FIRST_BOUND: Duration = Duration::from_micros(125);
const BOUNDS: usize = 17;

fn bounds() -> impl Iterator<Item = Duration> {
    (0..BOUNDS).map(|doublings| FIRST_BOUND * (1 << doublings))
}

#[derive(Debug, Default)]
pub struct Histogram {
    counts: [AtomicU64; BOUNDS + 1],
    sum_us: AtomicU64,
}

impl Histogram {
    pub fn record(&self, time: Duration) {
        self.counts[bounds().take_while(|bound| *bound < time).count()]
            .fetch_add(1, Ordering::Relaxed);
        self.sum_us
            .fetch_add(u64::try_from(time.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    pub fn text(&self, name: &str, help: &str) -> String {
        let mut text = format!("# HELP {name} {help}\n# TYPE {name} histogram\n");
        let labels =
            bounds().map(|bound| bound.as_secs_f64().to_string()).chain(["+Inf".to_owned()]);
        let mut total = 0;
        for (label, count) in labels.zip(&self.counts) {
            total += count.load(Ordering::Relaxed);
            let _ = writeln!(text, "{name}_bucket{{le=\"{label}\"}} {total}");
        }
        let sum_s = Duration::from_micros(self.sum_us.load(Ordering::Relaxed)).as_secs_f64();
        text + &format!("{name}_sum {sum_s}\n{name}_count {total}\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_counts_all_times_up_to_its_bound() {
        let histogram = Histogram::default();
        for time_ms in [1, 3, 59_996] {
            histogram.record(Duration::from_millis(time_ms));
        }
        let text = histogram.text("t", "");
        for (bound, count) in [("0.0005", 0), ("0.001", 1), ("0.004", 2), ("8.192", 2), ("+Inf", 3)]
        {
            assert!(text.contains(&format!("t_bucket{{le=\"{bound}\"}} {count}\n")), "{text}");
        }
        assert!(text.ends_with("t_sum 60\nt_count 3\n"), "{text}");
    }
}
