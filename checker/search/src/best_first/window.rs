//! The operations in flight at a level.

use crate::problem::Problem;

/// The entries in flight at one level, sorted by completion. Moving by one level costs O(entries in
/// flight).
#[derive(Clone, Default)]
pub(super) struct Window {
    level: u32,
    pub entries: Vec<u32>,
}

impl Window {
    /// Creates the window of level 0.
    pub fn new(problem: &Problem) -> Window {
        let mut window = Window::default();
        window.arrive(problem);
        window
    }

    pub fn copy_from(&mut self, other: &Window) {
        self.level = other.level;
        self.entries.clone_from(&other.entries);
    }

    pub fn move_to(&mut self, level: u32, problem: &Problem) {
        while self.level < level {
            let completed = self.entries.remove(0);
            debug_assert_eq!(completed, problem.completes[self.level as usize]);
            self.level += 1;
            self.arrive(problem);
        }
        while self.level > level {
            let first_arrived = problem.arrivals[self.level as usize];
            self.entries.retain(|&entry| entry < first_arrived);
            self.level -= 1;
            self.entries.insert(0, problem.completes[self.level as usize]);
        }
    }

    fn arrive(&mut self, problem: &Problem) {
        let level_of = |entry: u32| problem.entries[entry as usize].level;
        for entry in problem.arriving(self.level) {
            let position = self.entries.partition_point(|&other| level_of(other) < level_of(entry));
            self.entries.insert(position, entry);
        }
    }
}
