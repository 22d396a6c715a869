//! Compares a store's measured restart and failover times with those in its cluster file, which
//! determine how long faults last.

use std::time::Duration;

use super::SelfTestOutcome;
use crate::stores::recovery_times::StoreRecoveryTimes;
use crate::support::parse::duration::format_time_ms;

/// Granularity of the restart and failover times that are suggested for the cluster file. They are
/// rounded up to a multiple of it.
const ROUNDING_MS: u64 = 500;

/// The restart and failover times measured during the client self-test.
#[derive(Debug, Default)]
pub(super) struct RecoveryTimes {
    /// Time from restarting the killed nodes until one of them serves.
    pub(super) restart: Option<Duration>,
    /// Time from killing the leader until a write succeeds again.
    pub(super) failover: Option<Duration>,
}

impl RecoveryTimes {
    /// Compares the measured restart and failover times with those `configured` in the cluster
    /// file. Suggests a value for each that is missing or too low. `has_leader` means that the
    /// store has a leader, and so needs a failover time.
    pub(super) fn compare_with_cluster_file(
        &self,
        role: &str,
        configured: Option<StoreRecoveryTimes>,
        has_leader: bool,
    ) -> SelfTestOutcome {
        let fields = [
            ("returns", self.restart, configured.map(|configured| configured.restart_ms)),
            ("takes_over", self.failover, configured.map(|configured| configured.failover_ms)),
        ];
        let missing = fields.iter().filter_map(|(name, measured, configured)| {
            let measured_ms = u64::try_from((*measured)?.as_millis()).ok()?;
            // A declared time is sufficient if it is at least the measured one.
            let is_covered =
                configured.is_some_and(|configured| configured > 0 && measured_ms <= configured);
            (!is_covered)
                .then(|| format!("{name} = \"{}\"", format_suggested_recovery_time(measured_ms)))
        });
        let missing: Vec<String> = missing.collect();
        if self.restart.is_none() && self.failover.is_none() {
            return SelfTestOutcome::NotExamined(
                "neither a restart nor a failover could be timed; see the steps above".into(),
            );
        }
        if missing.is_empty() {
            return match (self.restart, self.failover) {
                (None, _) => {
                    SelfTestOutcome::NotObserved("the restart time could not be measured".into())
                }
                (_, None) if has_leader => {
                    SelfTestOutcome::NotObserved("the failover time could not be measured".into())
                }
                _ => SelfTestOutcome::Fine,
            };
        }
        let place = match role {
            "" => "above the first `[table]`".to_owned(),
            role => format!("in `[role.{role}]`"),
        };
        SelfTestOutcome::Note(format!(
            "add these measured times to the cluster file, {place}, so that \
             faults last long enough:\n               {}",
            missing.join("\n               ")
        ))
    }
}

/// Adds a 25 % margin to a measured time, rounds it up, and formats it as a duration for a cluster
/// file.
fn format_suggested_recovery_time(measured_ms: u64) -> String {
    format_time_ms((measured_ms * 5 / 4).max(1).next_multiple_of(ROUNDING_MS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_or_short_times_are_suggested() {
        let mut times = RecoveryTimes::default();
        assert!(matches!(
            times.compare_with_cluster_file("", None, false),
            SelfTestOutcome::NotExamined(_)
        ));
        times.restart = Some(Duration::from_millis(1_500));
        times.failover = Some(Duration::from_millis(4_700));
        let SelfTestOutcome::Note(note) = times.compare_with_cluster_file("", None, false) else {
            panic!("it is to be told")
        };
        assert!(
            note.contains("returns = \"2s\"") && note.contains("takes_over = \"6s\""),
            "{note}"
        );
        let rhythm = |returns_ms, takes_over_ms| {
            Some(StoreRecoveryTimes { restart_ms: returns_ms, failover_ms: takes_over_ms })
        };
        assert_eq!(
            times.compare_with_cluster_file("", rhythm(2_000, 6_000), false),
            SelfTestOutcome::Fine
        );
        let SelfTestOutcome::Note(note) =
            times.compare_with_cluster_file("", rhythm(2_000, 1_000), false)
        else {
            panic!("too short")
        };
        assert!(!note.contains("returns") && note.contains("takes_over = \"6s\""), "{note}");
        assert_eq!(format_suggested_recovery_time(300), "500ms");
    }
}
