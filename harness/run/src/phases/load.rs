//! [`LoadWatch`]: notices when this machine starves the nodes or the clients, so that they are not
//! blamed for an outage.

use std::time::{Duration, Instant};

use labrys_checker::observer::Observation;

/// The samples of this long are judged together.
const WINDOW: Duration = Duration::from_secs(1);

/// With so many runnable threads for each CPU, a node gets less than a third of one.
const THREADS_PER_CPU: usize = 3;

pub(super) struct LoadWatch {
    began: Instant,
    samples: u32,
    crowded: u32,
}

impl LoadWatch {
    pub fn start() -> LoadWatch {
        LoadWatch { began: Instant::now(), samples: 0, crowded: 0 }
    }

    /// Takes a sample. Call it several times in each [`WINDOW`]. Returns an observation at the end
    /// of one in which the machine was overloaded.
    pub fn sample(&mut self) -> Option<Observation> {
        let load = labrys_host::proc::runnable_and_cpus();
        let is_crowded = load.is_some_and(|(runnable, cpus)| runnable > THREADS_PER_CPU * cpus);
        self.samples += 1;
        self.crowded += u32::from(is_crowded);
        let age = self.began.elapsed();
        if age < WINDOW {
            return None;
        }
        // A quota, swapping or a stalled hypervisor shows only in that this process is late.
        let is_overloaded = 2 * self.crowded > self.samples || age > 2 * WINDOW;
        *self = LoadWatch::start();
        is_overloaded.then(|| Observation::Overloaded { age_ms: labrys_config::milliseconds(age) })
    }
}
