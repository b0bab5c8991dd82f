//! Delta debugging: *ddmin* from Zeller and Hildebrandt, "Simplifying and isolating
//! failure-inducing input", TSE 2002, section 3.

/// Returns a subsequence of `items` that satisfies `predicate`, which is assumed to be true of
/// `items` itself.
///
/// If `predicate` is deterministic, the result is 1-minimal: no single item can be removed. If
/// `predicate` returns `None`, the search stops with the smallest subsequence so far. Calls
/// `predicate` O(n²) times at worst, and O(log n) times if one item suffices.
pub fn minimise<T: Clone>(items: &[T], predicate: &mut dyn FnMut(&[T]) -> Option<bool>) -> Vec<T> {
    let mut best = items.to_vec();
    match predicate(&[]) {
        Some(true) => return Vec::new(),
        Some(false) => {}
        None => return best,
    }
    let mut parts = 2;
    while best.len() >= 2 {
        let length = best.len().div_ceil(parts);
        let starts: Vec<usize> = (0..best.len()).step_by(length).collect();
        let subsets =
            starts.iter().map(|start| best[*start..best.len().min(start + length)].to_vec());
        let complements = starts.iter().map(|start| {
            let end = best.len().min(start + length);
            [&best[..*start], &best[end..]].concat()
        });
        // With two parts, the complements are the same as the subsets.
        let candidates: Vec<Vec<T>> =
            if parts == 2 { subsets.collect() } else { subsets.chain(complements).collect() };
        let mut smaller = None;
        for candidate in candidates {
            match predicate(&candidate) {
                Some(true) => {
                    smaller = Some(candidate);
                    break;
                }
                Some(false) => {}
                None => return best,
            }
        }
        match smaller {
            Some(candidate) => {
                parts = if candidate.len() <= length { 2 } else { (parts - 1).max(2) };
                best = candidate;
            }
            None if parts >= best.len() => break,
            None => parts = (parts * 2).min(best.len()),
        }
    }
    best
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_needed_items_remain_wherever_they_are() {
        let items: Vec<u32> = (0..40).collect();
        for needed in
            [vec![], vec![0], vec![39], vec![3, 30], vec![7, 8, 21, 39], (0..40).collect()]
        {
            let mut calls = 0;
            let found = minimise(&items, &mut |subset| {
                calls += 1;
                Some(needed.iter().all(|item| subset.contains(item)))
            });
            assert_eq!(found, needed);
            assert!(calls <= 40 * 40, "{calls} calls");
        }
    }

    #[test]
    fn any_sufficient_subset_is_accepted() {
        let items: Vec<u32> = (0..20).collect();
        let found = minimise(&items, &mut |subset| {
            Some(subset.contains(&5) || subset.iter().sum::<u32>() > 100)
        });
        assert_eq!(found, [5]);
    }

    #[test]
    fn an_interrupted_search_returns_the_smallest_subset_so_far() {
        let items: Vec<u32> = (0..16).collect();
        let mut left = 3;
        let found = minimise(&items, &mut |subset| {
            left -= 1;
            (left >= 0).then(|| subset.contains(&1))
        });
        assert_eq!(found, [0, 1, 2, 3]);
    }
}
