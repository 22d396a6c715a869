//! Checks transactions while a run is still in progress.
//!
//! A violation in a prefix of a history is a violation of the whole history, because pending
//! transactions count as indeterminate. The prefix is rechecked whenever it has grown by a
//! twentieth, so all checks together cost about twenty times one full check, however long the run
//! is.

use super::level::Level;
use super::scan::Scan;
use super::{Levels, Options, Violation};

/// Minimum number of new completed transactions before each check.
const FEWEST: usize = 200;

/// Edge visits allowed per level. The final check of the whole history has a larger budget.
const STEPS: u64 = 20_000_000;

/// An incremental isolation checker that consumes history lines in recorded order.
#[derive(Debug)]
pub struct Online {
    scan: Scan,
    level: Level,
    n_ended: usize,
    next: usize,
}

impl Online {
    /// Creates a checker of `level` for a store that starts empty.
    pub fn new(level: Level) -> Online {
        Online { scan: Scan::of_queue(), level, n_ended: 0, next: FEWEST }
    }

    /// Consumes a line and returns the violation, if a check was due and found one. The outer
    /// `None` means that the line is not a transaction, so checking cannot continue.
    pub fn take(&mut self, line: &[u8]) -> Option<Option<Violation>> {
        let n_ended = self.scan.n_ended();
        self.scan.line(line)?;
        self.n_ended += self.scan.n_ended() - n_ended;
        if self.n_ended < self.next {
            return Some(None);
        }
        self.next = self.n_ended + FEWEST.max(self.n_ended / 20);
        Some(self.judge())
    }

    /// Checks the lines consumed so far and returns a violation of the level, if any.
    pub fn judge(&self) -> Option<Violation> {
        let all = self.scan.clone().finish()?.ok()?;
        let levels = Levels::of(&all, &Options::default().with_steps(STEPS)).ok()?;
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
    fn a_lost_update_is_seen_while_others_go_on() {
        let mut online = Online::new("si".parse().expect("a level"));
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
            let asked = format!("[[\"r\",{key},null],[\"w\",{key},{number}]]");
            assert_eq!(
                online.take(line("invoke", 10 * number, process, &asked).as_bytes()),
                Some(None)
            );
            let found = online.take(line("ok", 10 * number + 5, process, &read).as_bytes());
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
        let mut online = Online::new(Level::STRICT_SERIALIZABLE);
        let other = br#"{"time":1,"type":"invoke","process":0,"f":"transfer","value":{}}"#;
        assert_eq!(online.take(other), None);
    }
}
