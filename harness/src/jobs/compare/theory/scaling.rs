//! Fits throughput against the number of clients with Amdahl's law (1967), Gustafson's law (1988),
//! Gunther's Universal Scalability Law (1993) and an M/M/1 queue.
//!
//! X(C) is the throughput of C clients, λ that of one client, σ the serial share of the work, and κ
//! the coherency cost per pair of clients:
//!
//! - X(C) = λ C / (1 + σ (C − 1) + κ C (C − 1)); Amdahl's law is the same with κ = 0,
//! - Gustafson, for work that grows with the clients: X(C) = λ (C − α (C − 1)),
//! - M/M/1: an operation takes 1 / (μ − X), where μ is the store's maximum throughput.

use serde::Serialize;

/// Minimum number of distinct client counts for a fit. Fewer would fit any curve.
pub(crate) const POINTS_MIN: usize = 5;

/// The throughput and mean latency of one run with a given number of clients.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub(crate) struct ScalingPoint {
    pub(crate) clients: u32,
    pub(crate) per_second: f64,
    pub(crate) mean_ms: f64,
}

/// The best-fit parameters of the scaling laws.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub(crate) struct ScalingLawParameters {
    /// Throughput of a single client, in operations per second.
    pub(crate) lambda: f64,
    pub(crate) sigma: f64,
    pub(crate) kappa: f64,
    /// The number of clients at peak throughput; `None` if throughput never declines.
    pub(crate) best_clients: Option<f64>,
    /// Fitted parameters of Amdahl's law: single-client throughput λ and serial fraction σ.
    pub(crate) amdahl: (f64, f64),
    /// Fitted parameters of Gustafson's law: single-client throughput λ and serial fraction α.
    pub(crate) gustafson: (f64, f64),
    /// The service rate μ of the M/M/1 model, in operations per second.
    pub(crate) mu: f64,
}

impl ScalingLawParameters {
    /// Fits the laws by least squares. Returns `None` for fewer than [`POINTS_MIN`] client counts
    /// or unusable data.
    pub(crate) fn from_points(points: &[ScalingPoint]) -> Option<ScalingLawParameters> {
        let mut loads: Vec<u32> = points.iter().map(|point| point.clients).collect();
        loads.sort_unstable();
        loads.dedup();
        let is_usable = |point: &ScalingPoint| point.per_second > 0.0 && point.mean_ms > 0.0;
        if loads.len() < POINTS_MIN || !points.iter().all(is_usable) {
            return None;
        }
        // C / X is linear in the parameters: (1 + σ (C − 1) + κ C (C − 1)) / λ.
        let rows = |with_pairs: bool| {
            let row = move |point: &ScalingPoint| {
                let clients = f64::from(point.clients);
                let pairs = if with_pairs { clients * (clients - 1.0) } else { 0.0 };
                // Weight the rows to minimise relative error, so that no single load dominates.
                let weight = point.per_second / clients;
                ([1.0, clients - 1.0, pairs].map(|term| term * weight), 1.0)
            };
            points.iter().map(row).collect::<Vec<_>>()
        };
        let [one, each, pair] = least_squares(&rows(true), 3)?;
        let (lambda, sigma, kappa) = (1.0 / one, each / one, pair / one);
        let [amdahl_one, amdahl_each, _] = least_squares(&rows(false), 2)?;
        let gustafson_row = |point: &ScalingPoint| {
            ([f64::from(point.clients), 1.0 - f64::from(point.clients), 0.0], point.per_second)
        };
        let [alone, lost, _] =
            least_squares(&points.iter().map(gustafson_row).collect::<Vec<_>>(), 2)?;
        let mut service_rates: Vec<f64> =
            points.iter().map(|point| point.per_second + 1e3 / point.mean_ms).collect();
        service_rates.sort_by(f64::total_cmp);
        Some(ScalingLawParameters {
            lambda,
            sigma,
            kappa,
            best_clients: (kappa > 0.0 && sigma < 1.0).then(|| ((1.0 - sigma) / kappa).sqrt()),
            amdahl: (1.0 / amdahl_one, amdahl_each / amdahl_one),
            gustafson: (alone, lost / alone),
            mu: service_rates[service_rates.len() / 2],
        })
    }

    /// Returns the throughput predicted by the Universal Scalability Law, Amdahl and Gustafson.
    pub(crate) fn predict_throughput(&self, clients: u32) -> [f64; 3] {
        let clients = f64::from(clients);
        let others = clients - 1.0;
        let shared = |(lambda, sigma): (f64, f64), kappa: f64| {
            lambda * clients / (1.0 + sigma * others + kappa * clients * others)
        };
        let (lambda, alpha) = self.gustafson;
        [
            shared((self.lambda, self.sigma), self.kappa),
            shared(self.amdahl, 0.0),
            lambda * (clients - alpha * others),
        ]
    }

    /// Returns the M/M/1 mean latency at this throughput; infinite at or beyond saturation.
    pub(crate) fn predict_latency_ms(&self, per_second: f64) -> f64 {
        if per_second < self.mu { 1e3 / (self.mu - per_second) } else { f64::INFINITY }
    }
}

/// Solves a linear least-squares problem in the first `count` terms of each row, by Gauss-Jordan
/// elimination on the normal equations. Returns `None` if they are singular.
fn least_squares(rows: &[([f64; 3], f64)], count: usize) -> Option<[f64; 3]> {
    let mut matrix = [[0.0; 4]; 3];
    for (terms, sum) in rows {
        for (line, one) in matrix.iter_mut().zip(terms).take(count) {
            for (cell, other) in line.iter_mut().zip(terms) {
                *cell += one * other;
            }
            line[3] += one * sum;
        }
    }
    for pivot in 0..count {
        let best = (pivot..count).max_by(|one, other| {
            matrix[*one][pivot].abs().total_cmp(&matrix[*other][pivot].abs())
        })?;
        matrix.swap(pivot, best);
        let first = matrix[pivot];
        if first[pivot].abs() < 1e-12 {
            return None;
        }
        for line in (0..count).filter(|line| *line != pivot) {
            let factor = matrix[line][pivot] / first[pivot];
            for (cell, other) in matrix[line].iter_mut().zip(first) {
                *cell -= factor * other;
            }
        }
    }
    let mut parameters = [0.0; 3];
    for index in 0..count {
        parameters[index] = matrix[index][3] / matrix[index][index];
    }
    Some(parameters)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn points(per_second: impl Fn(f64) -> f64) -> Vec<ScalingPoint> {
        let point = |clients: u32| {
            let per_second = per_second(f64::from(clients));
            ScalingPoint { clients, per_second, mean_ms: 1e3 * f64::from(clients) / per_second }
        };
        [1, 2, 4, 8, 16, 32].map(point).to_vec()
    }

    #[test]
    fn a_fit_recovers_the_parameters_of_the_law() {
        let law = |clients: f64| {
            900.0 * clients / (1.0 + 0.05 * (clients - 1.0) + 0.002 * clients * (clients - 1.0))
        };
        let fits = ScalingLawParameters::from_points(&points(law)).unwrap();
        let close = |one: f64, other: f64| (one - other).abs() < 1e-6 * other.abs().max(1.0);
        assert!(close(fits.lambda, 900.0) && close(fits.sigma, 0.05) && close(fits.kappa, 0.002));
        assert!(close(fits.best_clients.unwrap(), (0.95_f64 / 0.002).sqrt()));
        assert!(close(fits.predict_throughput(8)[0], law(8.0)));
        let fits = ScalingLawParameters::from_points(&points(|clients| {
            500.0 * (clients - 0.1 * (clients - 1.0))
        }))
        .unwrap();
        assert!(close(fits.gustafson.0, 500.0) && close(fits.gustafson.1, 0.1), "{fits:?}");
    }

    #[test]
    fn queue_latency_is_infinite_at_saturation() {
        // One server: 1 / (μ − X) with μ = 1000 per second.
        let point = |clients: u32| {
            let per_second = f64::from(clients) * 100.0;
            ScalingPoint { clients, per_second, mean_ms: 1e3 / (1e3 - per_second) }
        };
        let fits =
            ScalingLawParameters::from_points(&(1..=8).map(point).collect::<Vec<_>>()).unwrap();
        assert!((fits.mu - 1_000.0).abs() < 1e-6);
        assert!((fits.predict_latency_ms(900.0) - 10.0).abs() < 1e-6);
        assert_eq!(fits.predict_latency_ms(1_000.0), f64::INFINITY);
    }

    #[test]
    fn four_client_counts_are_too_few_to_fit() {
        assert_eq!(ScalingLawParameters::from_points(&points(|clients| clients)[..4]), None);
    }
}
