//! [`LongRun`]: what a verdict says about a run that was checked in parts.

use labrys_history::{EventKind, History};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The most windows of a run. It is about a third of the pixels of a plot.
const MAX_WINDOWS: usize = 400;

const FIRST_WINDOW_MS: u64 = 250;

/// The size of a run that was checked in parts, and its operations over time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LongRun {
    /// The number of parts.
    pub parts: u32,
    /// The number of keys that were retired at the ends of parts.
    pub retired_keys: u64,
    /// The number of successful reads of such keys in later parts.
    pub late_reads: u64,
    /// The length of each window.
    pub window_ms: u64,
    /// The operations, by the window in which they were invoked.
    pub windows: Vec<Window>,
}

/// The operations of one stretch of time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Window {
    /// How many were `ok`, `fail` and `info`.
    pub outcomes: [u64; 3],
    /// The sum of the latencies of the successful ones.
    pub total_latency_us: u64,
    /// The longest of those latencies.
    pub worst_latency_us: u64,
}

impl Window {
    fn add(&mut self, other: &Window) {
        for (sum, count) in self.outcomes.iter_mut().zip(other.outcomes) {
            *sum = sum.saturating_add(count);
        }
        self.total_latency_us = self.total_latency_us.saturating_add(other.total_latency_us);
        self.worst_latency_us = self.worst_latency_us.max(other.worst_latency_us);
    }

    fn sum(windows: &[Window]) -> Window {
        let mut sum = Window::default();
        windows.iter().for_each(|window| sum.add(window));
        sum
    }
}

impl Default for LongRun {
    fn default() -> LongRun {
        let windows = Vec::new();
        LongRun { parts: 0, retired_keys: 0, late_reads: 0, window_ms: FIRST_WINDOW_MS, windows }
    }
}

impl LongRun {
    /// Returns how many operations were `ok`, `fail` and `info`.
    #[must_use]
    pub fn outcomes(&self) -> [u64; 3] {
        Window::sum(&self.windows).outcomes
    }

    /// Counts a further part and its operations.
    pub fn add(&mut self, part: &History) {
        self.parts += 1;
        for operation in part.each_operation() {
            let invoked_ns = operation.invoke_time_ns();
            let ended_ns = operation.completion().time_ns().unwrap_or(invoked_ns);
            let latency_us = ended_ns.saturating_sub(invoked_ns) / 1_000;
            let counted = match operation.outcome() {
                EventKind::Ok => Window {
                    outcomes: [1, 0, 0],
                    total_latency_us: latency_us,
                    worst_latency_us: latency_us,
                },
                EventKind::Fail => Window { outcomes: [0, 1, 0], ..Window::default() },
                EventKind::Info | EventKind::Invoke => {
                    Window { outcomes: [0, 0, 1], ..Window::default() }
                }
            };
            self.window_at(invoked_ns / 1_000_000).add(&counted);
        }
    }

    /// Doubles the length of the windows until there is room for this time.
    fn window_at(&mut self, time_ms: u64) -> &mut Window {
        while time_ms / self.window_ms >= MAX_WINDOWS as u64 {
            self.windows = self.windows.chunks(2).map(Window::sum).collect();
            self.window_ms *= 2;
        }
        let position = (time_ms / self.window_ms) as usize;
        if position >= self.windows.len() {
            self.windows.resize(position + 1, Window::default());
        }
        &mut self.windows[position]
    }
}
