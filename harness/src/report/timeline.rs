//! Maps times to pixels on a compressed axis that preserves order and equality, but not durations.
//!
//! A millisecond-long violation may follow a minute-long pause. Each distinct time therefore gets
//! its own step, whose width grows with the logarithm of its duration, and the axis prints the real
//! times.

use std::collections::BTreeMap;

use squall_checker::sorting::LightSort as _;

/// A time interval that needs a minimum width, for example to fit its label.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Span {
    pub(super) from_ns: u64,
    pub(super) to_ns: u64,
    /// Minimum width in pixels.
    pub(super) width: f64,
}

/// A mapping from times to x coordinates.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Axis {
    times_ns: Vec<u64>,
    /// X coordinate of each entry in `times_ns`, starting at 0.
    places: Vec<f64>,
}

/// Minimum and maximum step between two times of the witness: box edges stay distinguishable, and
/// no pause fills the diagram.
const STEP_PX: (f64, f64) = (26.0, 96.0);
/// Minimum and maximum step next to a time of a context operation, where only order matters.
const CONTEXT_STEP_PX: (f64, f64) = (9.0, 36.0);

/// Builds an axis for `times_ns`, whose values say whether each time belongs to the witness.
///
/// The step between neighbours is 18 px plus 22 px per decade above 0.1 ms, within bounds. Then
/// each span that is too narrow widens its steps evenly, starting with the span that has the fewest
/// steps.
pub(super) fn compress(times_ns: &BTreeMap<u64, bool>, spans: &[Span]) -> Axis {
    let times: Vec<(u64, bool)> =
        times_ns.iter().map(|(&time_ns, &is_proof)| (time_ns, is_proof)).collect();
    let mut steps: Vec<f64> = times.windows(2).map(|pair| step(pair[0], pair[1])).collect();
    let place = |time_ns: u64| {
        times.partition_point(|(other_ns, _)| *other_ns < time_ns).min(steps_end(&times))
    };
    let mut spans: Vec<(usize, usize, f64)> = spans
        .iter()
        .map(|span| (place(span.from_ns), place(span.to_ns), span.width))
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
    let mut places = vec![0.0];
    for step in steps {
        places.push(places[places.len() - 1] + step);
    }
    Axis { times_ns: times.into_iter().map(|(time_ns, _)| time_ns).collect(), places }
}

fn steps_end(times: &[(u64, bool)]) -> usize {
    times.len().saturating_sub(1)
}

fn step((from_ns, from_proof): (u64, bool), (to_ns, to_proof): (u64, bool)) -> f64 {
    let tenths_ms = (to_ns - from_ns) as f64 / 100_000.0;
    let width = 18.0 + 22.0 * (1.0 + tenths_ms).log10();
    let (width, (least, most)) =
        if from_proof && to_proof { (width, STEP_PX) } else { (width / 3.0, CONTEXT_STEP_PX) };
    // Round each step, so that platform differences in `log10` cannot accumulate.
    (width.clamp(least, most) * 10.0).round() / 10.0
}

impl Axis {
    /// Returns the x coordinate of a time, interpolated between known times and clamped to the
    /// axis.
    pub(super) fn x(&self, time_ns: u64) -> f64 {
        let after = self.times_ns.partition_point(|other_ns| *other_ns < time_ns);
        match (after.checked_sub(1), self.times_ns.get(after)) {
            (_, Some(&at_ns)) if at_ns == time_ns => self.places[after],
            (Some(before), Some(&after_ns)) => {
                let before_ns = self.times_ns[before];
                let part = (time_ns - before_ns) as f64 / (after_ns - before_ns) as f64;
                self.places[before] + part * (self.places[after] - self.places[before])
            }
            (None, _) => 0.0,
            (_, None) => self.width(),
        }
    }

    /// Returns the total width in pixels.
    pub(super) fn width(&self) -> f64 {
        self.places.last().copied().unwrap_or(0.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng};

    #[test]
    fn order_and_equality_are_exact_and_spans_have_their_room() {
        let mut chance = rand_chacha::ChaCha8Rng::seed_from_u64(3);
        for _ in 0..500 {
            let scale = 10_u64.pow(chance.random_range(1..12));
            let drawn: Vec<u64> = (0..40).map(|_| chance.random_range(0..scale)).collect();
            let times: BTreeMap<u64, bool> =
                drawn.iter().map(|&time_ns| (time_ns, chance.random_range(0..2) == 0)).collect();
            let spans: Vec<Span> = drawn
                .chunks(2)
                .map(|pair| Span {
                    from_ns: pair[0].min(pair[1]),
                    to_ns: pair[0].max(pair[1]),
                    width: chance.random_range(1..300).into(),
                })
                .collect();
            let axis = compress(&times, &spans);
            for (from_ns, to_ns) in times.keys().zip(times.keys().skip(1)) {
                assert!(
                    axis.x(*to_ns) - axis.x(*from_ns) >= 8.9,
                    "{from_ns} and {to_ns} run together"
                );
            }
            for span in spans.iter().filter(|span| span.from_ns < span.to_ns) {
                assert!(axis.x(span.to_ns) - axis.x(span.from_ns) >= span.width - 1e-6, "{span:?}");
            }
            assert!(axis.width() < 40.0 * 96.0 + 20.0 * 300.0);
        }
    }

    #[test]
    fn a_minute_is_not_much_wider_than_a_second() {
        let times = [(0, true), (1_000_000_000, true), (61_000_000_000, true)].into();
        let axis = compress(&times, &[]);
        assert!(axis.x(61_000_000_000) - axis.x(1_000_000_000) <= 96.0);
        assert_eq!(axis.x(u64::MAX), axis.width());
    }

    #[test]
    fn no_moment_is_no_width() {
        assert_eq!(compress(&BTreeMap::new(), &[]).width(), 0.0);
    }
}
