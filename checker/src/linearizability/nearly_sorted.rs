//! Sorts and searches nearly sorted data. Clusters are created in order of their writes'
//! invocations and needed in order of their first returns, so each is only a few positions out,
//! however long the history.

/// Average moves per item after which insertion sort gives up. A general sort of ten million items
/// costs about as much.
const MOVES_PER_ITEM: usize = 24;

/// Sorts `items` by `key`; no two items may have the same key. Uses insertion sort, and switches to
/// `sort_unstable_by_key` if the items are too far out of order.
pub(super) fn sort_by_key<T: Copy, K: Ord>(items: &mut [T], key: impl Fn(&T) -> K) {
    let mut moves_left = items.len().saturating_mul(MOVES_PER_ITEM);
    for index in 1..items.len() {
        let item = items[index];
        let its_key = key(&item);
        let mut to = index;
        while to > 0 && key(&items[to - 1]) > its_key {
            items[to] = items[to - 1];
            to -= 1;
        }
        items[to] = item;
        match moves_left.checked_sub(index - to) {
            Some(left) => moves_left = left,
            None => return items.sort_unstable_by_key(key),
        }
    }
}

/// Like `partition_point`, but gallops outwards from the hint `near`, so a close hint is faster.
pub(super) fn partition_point_near<T>(
    sorted: &[T],
    near: usize,
    is_before: impl Fn(&T) -> bool,
) -> usize {
    let near = near.min(sorted.len());
    let mut step = 1;
    if sorted.get(near).is_some_and(&is_before) {
        let mut begin = near + 1;
        while let Some(item) = sorted.get(begin + step) {
            if !is_before(item) {
                break;
            }
            begin += step + 1;
            step *= 2;
        }
        let end = sorted.len().min(begin + step);
        return begin + sorted[begin..end].partition_point(is_before);
    }
    let mut end = near;
    while let Some(index) = end.checked_sub(step) {
        if is_before(&sorted[index]) {
            break;
        }
        end = index;
        step *= 2;
    }
    let begin = end.saturating_sub(step);
    begin + sorted[begin..end].partition_point(is_before)
}

#[cfg(test)]
mod tests {
    use rand::seq::SliceRandom;
    use rand::{RngExt, SeedableRng};
    use rand_chacha::ChaCha8Rng;

    use super::*;

    #[track_caller]
    fn check(mut items: Vec<u32>) {
        let mut expected = items.clone();
        expected.sort_unstable();
        sort_by_key(&mut items, |item| *item);
        assert_eq!(items, expected);
    }

    #[test]
    fn sorts_in_every_order() {
        let mut rng = ChaCha8Rng::seed_from_u64(7);
        check(Vec::new());
        check(vec![1]);
        check((0..1_000).collect());
        check((0..1_000).rev().collect());
        for _ in 0..200 {
            let count = rng.random_range(2..300);
            let mut items: Vec<u32> = (0..count).collect();
            items.shuffle(&mut rng);
            check(items);
            let reach = rng.random_range(1..60);
            let mut near: Vec<u32> =
                (0..count).map(|item| item * 100 + rng.random_range(0..reach * 100)).collect();
            near.dedup();
            check(near);
        }
    }

    #[test]
    fn every_hint_finds_the_same_partition_point() {
        let mut rng = ChaCha8Rng::seed_from_u64(8);
        for _ in 0..300 {
            let mut items: Vec<u32> =
                (0..rng.random_range(0..80)).map(|_| rng.random_range(0..60)).collect();
            items.sort_unstable();
            let wanted = rng.random_range(0..62);
            let expected = items.partition_point(|item| *item < wanted);
            for near in 0..items.len() + 3 {
                assert_eq!(
                    partition_point_near(&items, near, |item| *item < wanted),
                    expected,
                    "{items:?} {wanted} {near}"
                );
            }
        }
    }

    #[test]
    fn reversed_input_falls_back_on_a_general_sort() {
        let comparisons = std::cell::Cell::new(0_usize);
        let mut items: Vec<u32> = (0..100_000).rev().collect();
        sort_by_key(&mut items, |item| {
            comparisons.set(comparisons.get() + 1);
            *item
        });
        assert!(items.is_sorted());
        assert!(comparisons.get() < 10_000_000, "{} keys were looked at", comparisons.get());
    }
}
