//! Confidence intervals for failure rates, and survival analysis of the time to find a bug.

/// The 0.975 quantile of the standard normal distribution, for two-sided 95 % intervals.
const Z: f64 = 1.959_963_984_540_054;

/// Returns the 95 % Wilson score interval (Wilson 1927) for `hits` in `runs` trials, or `(0, 1)` if
/// there were no runs.
pub(crate) fn wilson_interval(hits: u32, runs: u32) -> (f64, f64) {
    if runs == 0 {
        return (0.0, 1.0);
    }
    let (hits, runs) = (f64::from(hits), f64::from(runs));
    let rate = hits / runs;
    let denominator = 1.0 + Z * Z / runs;
    let centre = (rate + Z * Z / (2.0 * runs)) / denominator;
    let half = Z * (rate * (1.0 - rate) / runs + Z * Z / (4.0 * runs * runs)).sqrt() / denominator;
    ((centre - half).max(0.0), (centre + half).min(1.0))
}

/// Returns how many consecutive passing runs rule out `failure_rate` with 95 % confidence.
pub(crate) fn runs_needed_to_rule_out_rate(failure_rate: f64) -> u32 {
    let runs = 0.05_f64.ln() / (1.0 - failure_rate.clamp(1e-6, 0.999_999)).ln();
    // At least one run, whatever the rate.
    runs.ceil().max(1.0) as u32
}

/// One observation of a time to an event. If `found` is `false`, observation ended before the event
/// (right-censored).
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct SurvivalObservation {
    pub(crate) seconds: f64,
    pub(crate) found: bool,
}

/// An estimated median time to an event with its 95 % confidence interval. A value is `None` if the
/// data does not determine it.
#[derive(Debug, Clone, Copy, PartialEq, Default, serde::Serialize)]
pub(crate) struct MedianEstimate {
    /// The median time.
    pub(crate) seconds: Option<f64>,
    /// Lower confidence bound.
    pub(crate) from: Option<f64>,
    /// Upper confidence bound.
    pub(crate) to: Option<f64>,
}

/// Estimates the median of right-censored times, where the Kaplan–Meier (1958) survival curve falls
/// to one half. The interval is that of Brookmeyer and Crowley (1982) with Greenwood's variance.
pub(crate) fn kaplan_meier_median(observations: &[SurvivalObservation]) -> MedianEstimate {
    let mut times: Vec<f64> =
        observations.iter().filter(|one| one.found).map(|one| one.seconds).collect();
    times.sort_by(f64::total_cmp);
    times.dedup();
    let (mut survival, mut greenwood) = (1.0_f64, 0.0_f64);
    let mut median = MedianEstimate::default();
    for time in times {
        let at_risk = observations.iter().filter(|one| one.seconds >= time).count() as f64;
        let events =
            observations.iter().filter(|one| one.found && one.seconds == time).count() as f64;
        survival *= 1.0 - events / at_risk;
        if at_risk > events {
            greenwood += events / (at_risk * (at_risk - events));
        }
        let half_width = Z * survival * greenwood.sqrt();
        if median.from.is_none() && survival - half_width <= 0.5 {
            median.from = Some(time);
        }
        if median.seconds.is_none() && survival <= 0.5 {
            median.seconds = Some(time);
        }
        if median.to.is_none() && survival + half_width < 0.5 {
            median.to = Some(time);
        }
    }
    median
}

/// Returns the one-sided 95 % upper confidence bound on a rate, given `events` in `runs`; about
/// `3 / runs` for no events. Events are rare, so this uses the Poisson distribution, with the
/// quantile approximation of Wilson and Hilferty (1931).
pub(crate) fn rate_upper_bound(events: u32, runs: u32) -> f64 {
    const Z_ONE_SIDED: f64 = 1.644_853_626_951_472;
    if runs == 0 {
        return 1.0;
    }
    if events == 0 {
        // Exact, which matters for few runs.
        return 1.0 - 0.05_f64.powf(1.0 / f64::from(runs));
    }
    let next = f64::from(events) + 1.0;
    let cube = 1.0 - 1.0 / (9.0 * next) + Z_ONE_SIDED / (3.0 * next.sqrt());
    (next * cube.powi(3) / f64::from(runs)).min(1.0)
}

/// Returns how many runs are needed to see a bug at least once with 95 % probability, if each run
/// shows it with probability `failure_rate`.
pub(crate) fn runs_to_detect_bug(failure_rate: f64) -> u32 {
    if failure_rate >= 1.0 {
        1
    } else {
        (0.05_f64.ln() / (1.0 - failure_rate).ln()).ceil().clamp(1.0, 1e6) as u32
    }
}

/// Returns a distribution-free confidence interval of at least 95 % for the median, from order
/// statistics (sign test). Returns `None` for fewer than six samples.
pub(crate) fn median_interval(samples: &[f64]) -> Option<(f64, f64)> {
    let mut samples = samples.to_vec();
    samples.sort_by(f64::total_cmp);
    // The number of samples on one side of the median is binomially distributed with p = 0.5.
    let count = samples.len();
    let mut exactly = 0.5_f64.powi(i32::try_from(count).ok()?);
    let (mut fewer, mut outside) = (exactly, 0);
    while 2.0 * fewer <= 0.05 && outside < count / 2 {
        outside += 1;
        exactly *= (count - outside + 1) as f64 / outside as f64;
        fewer += exactly;
    }
    outside.checked_sub(1).map(|least| (samples[least], samples[count - 1 - least]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_wilson(hits: u32, runs: u32, expected: (f64, f64)) {
        let (from, to) = wilson_interval(hits, runs);
        assert!(
            (from - expected.0).abs() < 5e-4 && (to - expected.1).abs() < 5e-4,
            "{hits} of {runs}: {from} to {to}"
        );
    }

    #[test]
    fn the_rarer_a_failure_the_more_runs_refute_it() {
        assert_eq!([0.5, 0.2, 0.05, 0.01].map(runs_needed_to_rule_out_rate), [5, 14, 59, 299]);
        assert_eq!(runs_needed_to_rule_out_rate(1.0), 1);
    }

    #[test]
    fn wilson_intervals_match_published_values() {
        // Newcombe 1998, table I, method 3.
        check_wilson(81, 263, (0.2553, 0.3662));
        check_wilson(15, 148, (0.0624, 0.1605));
        check_wilson(0, 20, (0.0, 0.1611));
        check_wilson(1, 29, (0.0061, 0.1718));
        check_wilson(0, 0, (0.0, 1.0));
    }

    fn event_at(seconds: f64) -> SurvivalObservation {
        SurvivalObservation { seconds, found: true }
    }

    fn censored_at(seconds: f64) -> SurvivalObservation {
        SurvivalObservation { seconds, found: false }
    }

    #[test]
    fn the_median_of_uncensored_times_is_the_sample_median() {
        assert_eq!(
            kaplan_meier_median(&[event_at(1.0), event_at(2.0), event_at(9.0)]).seconds,
            Some(2.0)
        );
    }

    #[test]
    fn censored_observations_count_until_they_end() {
        let all =
            [event_at(1.0), event_at(2.0), censored_at(3.0), censored_at(3.0), censored_at(3.0)];
        assert_eq!(kaplan_meier_median(&all).seconds, None, "fewer than half were found");
        let early =
            [event_at(1.0), event_at(2.0), censored_at(0.5), censored_at(0.5), event_at(4.0)];
        assert_eq!(
            kaplan_meier_median(&early).seconds,
            Some(2.0),
            "those that left early say nothing of later"
        );
        assert_eq!(kaplan_meier_median(&[]), MedianEstimate::default());
    }

    /// The textbook example: remission times of 21 patients under 6-MP (Freireich et al. 1963),
    /// with a median of 23 weeks and a lower bound of 13.
    #[test]
    fn the_median_and_its_interval_are_those_of_the_textbook() {
        let events = [6.0, 6.0, 6.0, 7.0, 10.0, 13.0, 16.0, 22.0, 23.0].map(event_at);
        let censored =
            [6.0, 9.0, 10.0, 11.0, 17.0, 19.0, 20.0, 25.0, 32.0, 32.0, 34.0, 35.0].map(censored_at);
        let all: Vec<SurvivalObservation> = events.into_iter().chain(censored).collect();
        let median = kaplan_meier_median(&all);
        assert_eq!((median.seconds, median.from, median.to), (Some(23.0), Some(13.0), None));
    }

    #[test]
    fn without_an_event_the_rate_is_below_three_in_all_runs() {
        // Exact: 3.00, 4.74 and 7.75.
        let of_100 = |events| rate_upper_bound(events, 100) * 100.0;
        assert!((of_100(0) - 3.0).abs() < 0.05, "{}", of_100(0));
        assert!((of_100(1) - 4.74).abs() < 0.05, "{}", of_100(1));
        assert!((of_100(3) - 7.75).abs() < 0.05, "{}", of_100(3));
        assert_eq!([0, 3].map(|runs| (rate_upper_bound(0, runs) * 100.0).round()), [100.0, 63.0]);
    }

    #[test]
    fn the_median_lies_between_ranks_that_the_sign_test_gives() {
        let first = |count: u32| (1..=count).map(f64::from).collect::<Vec<_>>();
        assert_eq!(median_interval(&first(5)), None);
        // Ranks of the tables for the sign test at 95 %.
        assert_eq!(median_interval(&first(6)), Some((1.0, 6.0)));
        assert_eq!(median_interval(&first(9)), Some((2.0, 8.0)));
        assert_eq!(median_interval(&first(20)), Some((6.0, 15.0)));
        assert_eq!(
            (runs_to_detect_bug(1.0), runs_to_detect_bug(0.5), runs_to_detect_bug(0.01)),
            (1, 5, 299)
        );
    }
}
