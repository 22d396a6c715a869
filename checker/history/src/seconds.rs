//! Formats history timestamps as seconds since the origin. Times are truncated rather than rounded,
//! so that an earlier time never appears later.

/// Formats a time with three decimal places, such as `12.118 s`.
pub fn seconds(time_ns: u64) -> String {
    seconds_with_digits(time_ns, 3)
}

/// Formats a time in seconds with the given number of decimal places, at most 9. For example, 6
/// places give `1.203999 s`.
pub fn seconds_with_digits(time_ns: u64, decimal_places: usize) -> String {
    let fraction = format!("{:09}", time_ns % 1_000_000_000);
    format!("{}.{} s", time_ns / 1_000_000_000, &fraction[..decimal_places.min(9)])
}

/// Chooses how many decimal places a time in seconds needs. Tries 3 and then 6, passing the
/// resulting resolution in nanoseconds to `is_precise_enough`. Returns 9 if neither is accepted.
pub fn fewest_digits(is_precise_enough: impl Fn(u64) -> bool) -> usize {
    let holds = |digits: &usize| is_precise_enough(10_u64.pow(9 - *digits as u32));
    [3, 6].into_iter().find(holds).unwrap_or(9)
}

/// Returns the fewest decimal places (3, 6 or 9) at which different times are formatted
/// differently.
pub fn digits_to_distinguish(times_ns: &[u64]) -> usize {
    let mut times_ns = times_ns.to_vec();
    times_ns.sort_unstable();
    times_ns.dedup();
    fewest_digits(|unit_ns| times_ns.windows(2).all(|pair| pair[0] / unit_ns < pair[1] / unit_ns))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seconds_are_cut_to_their_digits() {
        assert_eq!(seconds(1_203_999_999), "1.203 s");
        assert_eq!(seconds_with_digits(1_203_999_999, 9), "1.203999999 s");
        assert_eq!(seconds_with_digits(0, 6), "0.000000 s");
        assert_eq!(seconds(7_200_000_000_001), "7200.000 s");
    }

    #[test]
    fn different_moments_are_shown_differently() {
        assert_eq!(digits_to_distinguish(&[1_203_000_000, 1_204_000_000]), 3);
        assert_eq!(digits_to_distinguish(&[1_203_999_999, 1_204_000_000]), 3);
        assert_eq!(digits_to_distinguish(&[1_203_000_000, 1_203_999_999]), 6);
        assert_eq!(digits_to_distinguish(&[5, 6]), 9);
        assert_eq!(digits_to_distinguish(&[7, 7]), 3);
        assert_eq!(digits_to_distinguish(&[3_000_000, 1_000_000, 1_001_000]), 6);
    }
}
