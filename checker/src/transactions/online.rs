//! Checks transactions while a run is still in progress.
//!
//! A violation in a prefix of a history is a violation of the whole history, because pending
//! transactions count as indeterminate. The prefix is rechecked whenever it has grown by a
//! twentieth, so all checks together cost about twenty times one full check, however long the run
//! is.

use super::level::IsolationLevel;
use super::scan::TxnScanner;
use super::{IsolationReport, IsolationViolation, Options};

/// Minimum number of transactions that must complete between one check and the next.
const CHECK_INTERVAL_MIN: usize = 200;

/// Work limit for a check while the run is still in progress, in visited edges of the dependency
/// graph. The check after the run has a higher limit.
const EDGE_VISITS_MAX: u64 = 20_000_000;

/// An incremental isolation checker that consumes history lines in recorded order.
#[derive(Debug)]
pub struct OnlineTxnChecker {
    scanner: TxnScanner,
    level: IsolationLevel,
    n_completed: usize,
    next_check_at: usize,
}

impl OnlineTxnChecker {
    /// Creates a checker of `level` for a store that starts empty.
    pub fn new(level: IsolationLevel) -> OnlineTxnChecker {
        OnlineTxnChecker {
            scanner: TxnScanner::for_live_run(),
            level,
            n_completed: 0,
            next_check_at: CHECK_INTERVAL_MIN,
        }
    }

    /// Adds a history line, and checks the history if enough transactions have completed since the
    /// last check.
    ///
    /// Returns `Some(Some(_))` if that found a violation, and otherwise `Some(None)`. Returns
    /// `None` if the line is not a transaction, in which case checking cannot continue.
    pub fn push_line(&mut self, line: &[u8]) -> Option<Option<IsolationViolation>> {
        let n_completed = self.scanner.n_completed();
        self.scanner.parse_line(line)?;
        self.n_completed += self.scanner.n_completed() - n_completed;
        if self.n_completed < self.next_check_at {
            return Some(None);
        }
        self.next_check_at = self.n_completed + CHECK_INTERVAL_MIN.max(self.n_completed / 20);
        Some(self.check())
    }

    /// Checks the lines consumed so far and returns a violation of the level, if any.
    pub fn check(&self) -> Option<IsolationViolation> {
        let history = self.scanner.clone().finish()?.ok()?;
        let levels =
            IsolationReport::check(&history, &Options::default().with_steps(EDGE_VISITS_MAX))
                .ok()?;
        (levels.holds(self.level) == Some(false))
            .then(|| levels.violation_of(self.level).cloned())
            .flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(kind: &str, time: u64, process: u64, value: &str) -> String {
        format!(
            r#"{{"index":{time},"time":{time},"type":"{kind}","process":{process},"f":"txn","value":{value},"node":"n1"}}"#
        )
    }

    #[test]
    fn detects_a_lost_update_during_the_run() {
        let mut online = OnlineTxnChecker::new("si".parse().expect("a level"));
        let mut seen_at = None;
        for number in 0..2_000_u64 {
            // From transaction 500 on, both transactions of a pair read the same version of their
            // key.
            let (key, process) = (number / 2, number % 2);
            let read = if number % 2 == 1 && number < 500 {
                format!("[[\"r\",{key},{}],[\"w\",{key},{number}]]", number - 1)
            } else {
                format!("[[\"r\",{key},null],[\"w\",{key},{number}]]")
            };
            let request = format!("[[\"r\",{key},null],[\"w\",{key},{number}]]");
            assert_eq!(
                online.push_line(line("invoke", 10 * number, process, &request).as_bytes()),
                Some(None)
            );
            let found = online.push_line(line("ok", 10 * number + 5, process, &read).as_bytes());
            if let Some(violation) = found.expect("a transaction") {
                assert_eq!(violation.anomaly, "lost update");
                seen_at = Some(number);
                break;
            }
        }
        assert!(seen_at.is_some_and(|number| (500..800).contains(&number)), "{seen_at:?}");
    }

    #[test]
    fn other_operations_end_the_check() {
        let mut online = OnlineTxnChecker::new(IsolationLevel::STRICT_SERIALIZABLE);
        let other = br#"{"time":1,"type":"invoke","process":0,"f":"transfer","value":{}}"#;
        assert_eq!(online.push_line(other), None);
    }
}
