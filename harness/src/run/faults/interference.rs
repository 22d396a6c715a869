//! Recognizes when one of Squall's own faults has defeated another fault's command or probe, so
//! that neither the user nor the machine is blamed.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use squall_nemeses::FaultMechanism;
use tokio::time::Instant;

use crate::plan::FaultInjection;

/// The built-in faults that are active, or from which the store may not have recovered.
pub(super) struct RecentFaults {
    /// How long the store may need to recover after a heal.
    recovery: Duration,
    /// The kind of each fault and the time of its heal, by id.
    faults: Mutex<BTreeMap<u64, (&'static str, Option<Instant>)>>,
}

impl RecentFaults {
    pub(super) fn new(recovery: Duration) -> RecentFaults {
        RecentFaults { recovery, faults: Mutex::default() }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, (&'static str, Option<Instant>)>> {
        self.faults.lock().expect("no holder of this lock panics")
    }

    pub(super) fn record_injection(&self, injection: &FaultInjection) {
        if injection.fault.mechanism() != FaultMechanism::Commands {
            self.lock().insert(injection.id, (injection.fault.kind(), None));
        }
    }

    pub(super) fn record_heal(&self, id: u64) {
        if let Some((_, healed_at)) = self.lock().get_mut(&id) {
            healed_at.get_or_insert_with(Instant::now);
        }
    }

    /// Names a fault other than `id` that has disturbed the cluster at some time since `since`, as a
    /// clause such as `while fault 3 (kill) was active`.
    pub(super) fn describe_disturbance(&self, id: u64, since: Instant) -> Option<String> {
        let faults = self.lock();
        let others = faults.iter().filter(|(other, (_, healed_at))| {
            **other != id && healed_at.is_none_or(|at| at + self.recovery > since)
        });
        let was_active = |healed_at: &Option<Instant>| healed_at.is_none_or(|at| at > since);
        let (other, (kind, healed_at)) =
            others.max_by_key(|(other, (kind, at))| (was_active(at), *kind != "delay", **other))?;
        Some(match was_active(healed_at) {
            true => format!("while fault {other} ({kind}) was active"),
            false => format!("shortly after fault {other} ({kind}) was healed"),
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn only_other_built_in_faults_disturb_and_only_until_the_store_has_recovered() {
        let injection = |id: u64, fault: Value| -> FaultInjection {
            serde_json::from_value(json!({"id": id, "at_ms": 0, "for_ms": 1, "fault": fault}))
                .unwrap()
        };
        let (faults, minute) =
            (RecentFaults::new(Duration::from_secs(3_600)), Duration::from_secs(60));
        faults.record_injection(&injection(0, json!({"command": {"name": "compact"}})));
        faults.record_injection(&injection(1, json!({"kill": {"target": "leader"}})));
        let describe = |id, wait| faults.describe_disturbance(id, Instant::now() + wait);
        assert_eq!(describe(1, minute), None);
        assert_eq!(describe(2, minute).unwrap(), "while fault 1 (kill) was active");
        faults.record_heal(1);
        assert_eq!(describe(2, minute).unwrap(), "shortly after fault 1 (kill) was healed");
        assert_eq!(describe(2, minute * 61), None);
    }
}
