//! An order-preserving parallel map over a lazy iterator.

use std::sync::{Mutex, PoisonError};

use labrys_sort::SharedSort as _;

/// Each job is a thread, so an absurd `--jobs` must not be taken literally.
const MAX_JOBS: u64 = 1024;

/// Returns the number of threads for `tasks` tasks: `requested`, or one per core, but never more
/// than there are tasks.
pub fn job_count(requested: Option<u64>, tasks: u64) -> u64 {
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get) as u64;
    requested.unwrap_or(cores).min(tasks).min(MAX_JOBS)
}

/// Runs `tasks` on `jobs` threads. Tasks start in order, and the results are returned in the same
/// order.
pub fn in_parallel<T, R: Send>(
    tasks: impl Iterator<Item = T> + Send,
    jobs: u64,
    run: impl Fn(T) -> R + Sync,
) -> Vec<R> {
    let tasks = Mutex::new(tasks.enumerate());
    let mut done: Vec<(usize, R)> = std::thread::scope(|scope| {
        let work = || {
            let mut done = Vec::new();
            loop {
                // A separate statement, so that the lock is released before the task runs.
                let next = tasks.lock().unwrap_or_else(PoisonError::into_inner).next();
                let Some((position, task)) = next else { return done };
                done.push((position, run(task)));
            }
        };
        let workers: Vec<_> = (0..jobs).map(|_| scope.spawn(work)).collect();
        let joined = workers
            .into_iter()
            .map(|worker| worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        joined.flatten().collect()
    });
    done.shared_sort_by_key(|(position, _)| *position);
    done.into_iter().map(|(_, result)| result).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_keep_the_order_of_the_tasks() {
        for jobs in [1, 7, 200] {
            let squares = in_parallel(0..100_u64, jobs, |task| task * task);
            assert!(
                squares.iter().copied().eq((0..100_u64).map(|task| task * task)),
                "{squares:?}"
            );
        }
    }

    #[test]
    fn there_are_no_more_jobs_than_tasks() {
        assert_eq!((job_count(Some(7), 3), job_count(Some(2), 3), job_count(None, 1)), (3, 2, 1));
        assert_eq!(job_count(Some(u64::MAX), u64::MAX), MAX_JOBS);
    }
}
