//! Maps times to pixels on a compressed axis that preserves order and equality, but not durations.
//!
//! A millisecond-long violation may follow a minute-long pause. Each distinct time therefore gets
//! its own step, whose width grows with the logarithm of its duration, and the axis prints the real
//! times.

use std::collections::BTreeMap;

use squall_checker::sorting::LightSort as _;

/// A time interval that needs a minimum width, for example to fit its label.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(in crate::report) struct MinWidthSpan {
    pub(in crate::report) from_ns: u64,
    pub(in crate::report) to_ns: u64,
    /// Minimum width in pixels.
    pub(in crate::report) width: f64,
}

/// A mapping from times to x coordinates.
#[derive(Debug, Clone, PartialEq)]
pub(in crate::report) struct CompressedAxis {
    times_ns: Vec<u64>,
    /// X coordinate of each entry in `times_ns`, starting at 0.
    xs: Vec<f64>,
}

/// Minimum and maximum distance, in pixels, between two consecutive times of witness operations.
/// The minimum keeps box edges apart, and the maximum stops a pause from filling the diagram.
const STEP_PX: (f64, f64) = (26.0, 96.0);
/// Minimum and maximum distance, in pixels, between two neighbouring points on the axis if either
/// belongs to an operation outside the counterexample. Such operations need little room, as only
/// their order matters.
const CONTEXT_STEP_PX: (f64, f64) = (9.0, 36.0);

/// Builds a time axis on which long gaps are shortened. `times_ns` has the times to place, each
/// marked true if it belongs to an operation of the counterexample.
///
/// The distance between neighbouring times grows logarithmically, within bounds: 18 px, plus 22 px
/// for each factor of ten above 0.1 ms. Each of `spans` is then stretched evenly to its minimum
/// width, starting with the span that covers the fewest times.
pub(in crate::report) fn compress_times(
    times_ns: &BTreeMap<u64, bool>,
    spans: &[MinWidthSpan],
) -> CompressedAxis {
    let times: Vec<(u64, bool)> =
        times_ns.iter().map(|(&time_ns, &in_witness)| (time_ns, in_witness)).collect();
    let mut steps: Vec<f64> =
        times.windows(2).map(|pair| distance_between_times_px(pair[0], pair[1])).collect();
    let index_of = |time_ns: u64| {
        times.partition_point(|(other_ns, _)| *other_ns < time_ns).min(index_of_last_time(&times))
    };
    let mut spans: Vec<(usize, usize, f64)> = spans
        .iter()
        .map(|span| (index_of(span.from_ns), index_of(span.to_ns), span.width))
        .filter(|(from, to, _)| from < to)
        .collect();
    spans.light_sort_by_key(|(from, to, _)| (to - from, *from));
    for (from, to, width) in spans {
        let missing = width - steps[from..to].iter().sum::<f64>();
        if missing > 0.0 {
            let each = missing / (to - from) as f64;
            steps[from..to].iter_mut().for_each(|step| *step += each);
        }
    }
    let mut xs = vec![0.0];
    for step in steps {
        xs.push(xs[xs.len() - 1] + step);
    }
    CompressedAxis { times_ns: times.into_iter().map(|(time_ns, _)| time_ns).collect(), xs }
}

fn index_of_last_time(times: &[(u64, bool)]) -> usize {
    times.len().saturating_sub(1)
}

fn distance_between_times_px(
    (from_ns, from_in_witness): (u64, bool),
    (to_ns, to_in_witness): (u64, bool),
) -> f64 {
    let tenths_ms = (to_ns - from_ns) as f64 / 100_000.0;
    let width = 18.0 + 22.0 * (1.0 + tenths_ms).log10();
    let (width, (min, max)) = if from_in_witness && to_in_witness {
        (width, STEP_PX)
    } else {
        (width / 3.0, CONTEXT_STEP_PX)
    };
    // Round each step, so that platform differences in `log10` cannot accumulate.
    (width.clamp(min, max) * 10.0).round() / 10.0
}

impl CompressedAxis {
    /// Returns the x coordinate of a time, interpolated between known times and clamped to the
    /// axis.
    pub(in crate::report) fn time_to_x(&self, time_ns: u64) -> f64 {
        let after = self.times_ns.partition_point(|other_ns| *other_ns < time_ns);
        match (after.checked_sub(1), self.times_ns.get(after)) {
            (_, Some(&at_ns)) if at_ns == time_ns => self.xs[after],
            (Some(before), Some(&after_ns)) => {
                let before_ns = self.times_ns[before];
                let fraction = (time_ns - before_ns) as f64 / (after_ns - before_ns) as f64;
                self.xs[before] + fraction * (self.xs[after] - self.xs[before])
            }
            (None, _) => 0.0,
            (_, None) => self.width(),
        }
    }

    /// Returns the total width in pixels.
    pub(in crate::report) fn width(&self) -> f64 {
        self.xs.last().copied().unwrap_or(0.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng};

    #[test]
    fn order_and_equality_are_exact_and_spans_have_their_room() {
        let mut rng = rand_chacha::ChaCha8Rng::seed_from_u64(3);
        for _ in 0..500 {
            let scale = 10_u64.pow(rng.random_range(1..12));
            let samples: Vec<u64> = (0..40).map(|_| rng.random_range(0..scale)).collect();
            let times: BTreeMap<u64, bool> =
                samples.iter().map(|&time_ns| (time_ns, rng.random_range(0..2) == 0)).collect();
            let spans: Vec<MinWidthSpan> = samples
                .chunks(2)
                .map(|pair| MinWidthSpan {
                    from_ns: pair[0].min(pair[1]),
                    to_ns: pair[0].max(pair[1]),
                    width: rng.random_range(1..300).into(),
                })
                .collect();
            let axis = compress_times(&times, &spans);
            for (from_ns, to_ns) in times.keys().zip(times.keys().skip(1)) {
                assert!(
                    axis.time_to_x(*to_ns) - axis.time_to_x(*from_ns) >= 8.9,
                    "{from_ns} and {to_ns} run together"
                );
            }
            for span in spans.iter().filter(|span| span.from_ns < span.to_ns) {
                assert!(
                    axis.time_to_x(span.to_ns) - axis.time_to_x(span.from_ns) >= span.width - 1e-6,
                    "{span:?}"
                );
            }
            assert!(axis.width() < 40.0 * 96.0 + 20.0 * 300.0);
        }
    }

    #[test]
    fn a_minute_is_not_much_wider_than_a_second() {
        let times = [(0, true), (1_000_000_000, true), (61_000_000_000, true)].into();
        let axis = compress_times(&times, &[]);
        assert!(axis.time_to_x(61_000_000_000) - axis.time_to_x(1_000_000_000) <= 96.0);
        assert_eq!(axis.time_to_x(u64::MAX), axis.width());
    }

    #[test]
    fn an_empty_axis_has_zero_width() {
        assert_eq!(compress_times(&BTreeMap::new(), &[]).width(), 0.0);
    }
}
