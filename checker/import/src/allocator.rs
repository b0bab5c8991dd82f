//! Measures the memory of the process, and stops it at a limit.
//!
//! Searches ask before they grow, but readers, models and most checkers do not, and an allocation
//! cannot be refused without an abort. So [`Allocator`] counts all of them, and suspends a thread
//! that would exceed the limit. [`confine`] then lets another thread wind the process up.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicIsize};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

/// How much a thread allocates or frees before it reports that. Touching a shared counter each time
/// would slow the parallel parsers down.
const BATCH_BYTES: isize = 64 << 10;

/// How often a suspended thread, and the one that watches for it, look again.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The size of a heap in one of glibc's arenas.
const ARENA_BYTES: usize = 64 << 20;

/// As many arenas as glibc would use on 64 cores.
const MAX_ARENAS: usize = 512;

static IN_USE_BYTES: AtomicIsize = AtomicIsize::new(0);
static LIMIT_BYTES: AtomicIsize = AtomicIsize::new(isize::MAX);
static IS_EXCEEDED: AtomicBool = AtomicBool::new(false);

thread_local! {
    static UNREPORTED_BYTES: Cell<isize> = const { Cell::new(0) };
    /// Whether this is the thread that winds the process up, which needs a little more memory.
    static IS_EXEMPT: Cell<bool> = const { Cell::new(false) };
}

/// The system's allocator, with a count. A program makes it its `#[global_allocator]`.
pub struct Allocator;

/// Returns the memory that the process has allocated, or 0 if it does not use [`Allocator`].
pub fn in_use_bytes() -> usize {
    usize::try_from(IN_USE_BYTES.load(Relaxed)).unwrap_or(0)
}

/// Keeps the memory that the process has freed within a quarter of `budget_bytes`. Call this before
/// it has threads.
///
/// glibc gives each thread an arena, which keeps up to 64 MiB of what was freed there. Checks that
/// take turns on the threads of a pool would thus take the memory of all of them at once.
pub fn limit_arenas(budget_bytes: usize) {
    let arenas = (budget_bytes / (4 * ARENA_BYTES)).clamp(1, MAX_ARENAS);
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    #[allow(unsafe_code, reason = "no library wraps mallopt(3)")]
    // SAFETY: This only sets a number, and glibc accepts any positive one.
    unsafe {
        libc::mallopt(libc::M_ARENA_MAX, arenas as libc::c_int);
    }
    #[cfg(not(all(target_os = "linux", target_env = "gnu")))]
    let _ = arenas;
}

/// Runs `work`. If the process would then hold more than `limit_bytes`, its threads are suspended
/// where they allocate, and `exceeded` is called on another.
///
/// `exceeded` must end or replace the process, and must take no lock that `work` may hold. Only one
/// call can be in progress.
pub fn confine<T>(
    limit_bytes: usize,
    exceeded: impl FnOnce() + Send,
    work: impl FnOnce() -> T,
) -> T {
    let (working, ended) = mpsc::channel::<()>();
    std::thread::scope(|scope| {
        scope.spawn(move || {
            IS_EXEMPT.set(true);
            while ended.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                if IS_EXCEEDED.load(Relaxed) {
                    exceeded();
                    break;
                }
            }
            LIMIT_BYTES.store(isize::MAX, Relaxed);
        });
        let _working = working;
        IS_EXCEEDED.store(false, Relaxed);
        LIMIT_BYTES.store(isize::try_from(limit_bytes).unwrap_or(isize::MAX), Relaxed);
        work()
    })
}

/// Returns what a block of `size` bytes takes: glibc adds a word, and aligns to two.
fn cost_bytes(size: usize) -> isize {
    // No layout is larger than `isize::MAX`, and no machine has a quarter of that.
    let size = size.min(isize::MAX as usize / 4);
    (size + 8).next_multiple_of(16).max(32) as isize
}

#[inline]
fn count(change_bytes: isize) {
    let unreported_bytes = UNREPORTED_BYTES.get() + change_bytes;
    if unreported_bytes.abs() < BATCH_BYTES {
        UNREPORTED_BYTES.set(unreported_bytes);
    } else {
        UNREPORTED_BYTES.set(0);
        report(unreported_bytes);
    }
}

#[cold]
fn report(change_bytes: isize) {
    let total_bytes = IN_USE_BYTES.fetch_add(change_bytes, Relaxed).saturating_add(change_bytes);
    while change_bytes > 0 && total_bytes > LIMIT_BYTES.load(Relaxed) && !IS_EXEMPT.get() {
        IS_EXCEEDED.store(true, Relaxed);
        std::thread::sleep(POLL_INTERVAL);
    }
}

#[allow(unsafe_code, reason = "an allocator has no safe form")]
// The methods are not `#[inline]`: they would be compiled with the program, for size.
// SAFETY: Each method passes its arguments on to `System`. Counting neither allocates nor panics.
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(cost_bytes(layout.size()));
        // SAFETY: The caller's guarantees are those that `System` needs.
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count(cost_bytes(layout.size()));
        // SAFETY: As in `alloc`.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        count(cost_bytes(new_size) - cost_bytes(layout.size()));
        // SAFETY: As in `alloc`. `System` has allocated the block.
        unsafe { System.realloc(block, layout, new_size) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        count(-cost_bytes(layout.size()));
        // SAFETY: As in `realloc`.
        unsafe { System.dealloc(block, layout) }
    }
}
