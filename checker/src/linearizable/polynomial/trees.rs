//! Two array-based segment trees, in which node i has the children 2i and 2i + 1. Updates and
//! queries take O(log n).

/// Point updates and range-maximum queries. All values are initially 0.
#[derive(Debug)]
pub(super) struct Maxima {
    leaves: usize,
    /// The maximum in each subtree.
    greatest: Vec<u32>,
}

impl Maxima {
    pub fn new(length: usize) -> Maxima {
        let leaves = length.next_power_of_two();
        Maxima { leaves, greatest: vec![0; 2 * leaves] }
    }

    pub fn set(&mut self, position: usize, number: u32) {
        let mut node = self.leaves + position;
        self.greatest[node] = number;
        while node > 1 {
            node /= 2;
            self.greatest[node] = self.greatest[2 * node].max(self.greatest[2 * node + 1]);
        }
    }

    /// Returns the position of the maximum in `from..to`, or `None` if all are 0.
    pub fn greatest(&self, from: usize, to: usize) -> Option<usize> {
        let mut low = self.leaves + from;
        let mut high = self.leaves + to;
        let mut best = 0;
        let better = |best: usize, node: usize| {
            if best == 0 || self.greatest[node] > self.greatest[best] { node } else { best }
        };
        while low < high {
            if low % 2 == 1 {
                best = better(best, low);
                low += 1;
            }
            if high % 2 == 1 {
                high -= 1;
                best = better(best, high);
            }
            low /= 2;
            high /= 2;
        }
        if best == 0 || self.greatest[best] == 0 {
            return None;
        }
        while best < self.leaves {
            best = if self.greatest[2 * best] == self.greatest[best] {
                2 * best
            } else {
                2 * best + 1
            };
        }
        Some(best - self.leaves)
    }
}

/// Counts the intervals that cover each unit interval (r, r + 1). A position is *covered* if its
/// count is positive.
#[derive(Debug)]
pub(super) struct Cover {
    leaves: usize,
    /// The minimum in each subtree, excluding pending additions at its ancestors.
    least: Vec<i32>,
    /// The pending addition for each subtree, already included in its `least`.
    added: Vec<i32>,
}

impl Cover {
    /// Builds the tree from the differences between consecutive counts.
    pub fn new(change: &[i32]) -> Cover {
        let leaves = change.len().next_power_of_two();
        let mut least = vec![0; 2 * leaves];
        let mut covering = 0;
        for (leaf, by) in least[leaves..].iter_mut().zip(change) {
            covering += by;
            *leaf = covering;
        }
        for node in (1..leaves).rev() {
            least[node] = least[2 * node].min(least[2 * node + 1]);
        }
        Cover { leaves, least, added: vec![0; 2 * leaves] }
    }

    /// Decrements the counts in `from..to`.
    pub fn uncover(&mut self, from: usize, to: usize) {
        let mut low = self.leaves + from;
        let mut high = self.leaves + to;
        let first = low;
        let last = high - 1;
        while low < high {
            if low % 2 == 1 {
                self.add(low, -1);
                low += 1;
            }
            if high % 2 == 1 {
                high -= 1;
                self.add(high, -1);
            }
            low /= 2;
            high /= 2;
        }
        self.update(first);
        self.update(last);
    }

    fn add(&mut self, node: usize, number: i32) {
        self.least[node] += number;
        self.added[node] += number;
    }

    fn update(&mut self, mut node: usize) {
        while node > 1 {
            node /= 2;
            self.least[node] =
                self.least[2 * node].min(self.least[2 * node + 1]) + self.added[node];
        }
    }

    /// Returns the first uncovered position from `from` on. The last position must be uncovered, so
    /// that there is one.
    pub fn first_gap(&self, from: u32) -> u32 {
        // Sum of the pending additions above `node`.
        let mut node = self.leaves + from as usize;
        let mut above: i32 = std::iter::successors(Some(node / 2), |&up| Some(up / 2))
            .take_while(|&up| up > 0)
            .map(|up| self.added[up])
            .sum();
        // Climb and move right until a subtree contains a gap.
        while self.least[node] + above > 0 {
            while node % 2 == 1 {
                node /= 2;
                above -= self.added[node];
            }
            node += 1;
        }
        while node < self.leaves {
            above += self.added[node];
            node = if self.least[2 * node] + above <= 0 { 2 * node } else { 2 * node + 1 };
        }
        (node - self.leaves) as u32
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig {
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn range_maximum_matches_a_linear_scan(
            numbers in proptest::collection::vec((0..40_usize, 0..50_u32), 0..60),
            ranges in proptest::collection::vec((0..=40_usize, 0..=40_usize), 1..20),
        ) {
            let mut tree = Maxima::new(40);
            let mut array = [0; 40];
            for (position, number) in numbers {
                tree.set(position, number);
                array[position] = number;
            }
            for (one, other) in ranges {
                let (from, to) = (one.min(other), one.max(other));
                let greatest = array[from..to].iter().copied().max().filter(|&number| number > 0);
                let found = tree.greatest(from, to);
                prop_assert!(found.is_none_or(|position| (from..to).contains(&position)));
                prop_assert_eq!(found.map(|position| array[position]), greatest);
            }
        }

        #[test]
        fn first_gap_matches_a_linear_scan(
            intervals in proptest::collection::vec((0..40_usize, 1..20_usize), 0..30),
        ) {
            let mut change = vec![0; 61];
            for &(from, length) in &intervals {
                change[from] += 1;
                change[from + length] -= 1;
            }
            let mut tree = Cover::new(&change);
            for removed in 0..=intervals.len() {
                for rank in 0..=60 {
                    let remaining = &intervals[removed..];
                    let is_gap = |at: &usize| {
                        !remaining.iter().any(|&(from, length)| (from..from + length).contains(at))
                    };
                    let expected = (rank..=60).find(is_gap).unwrap();
                    prop_assert_eq!(tree.first_gap(rank as u32) as usize, expected);
                }
                if let Some(&(from, length)) = intervals.get(removed) {
                    tree.uncover(from, from + length);
                }
            }
        }
    }
}
