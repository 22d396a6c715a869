//! Says whether the damage began before the faults, or may have, and otherwise names its fault.

use squall_checker::check::evidence::WorkloadTable;
use squall_checker::history::History;
use squall_checker::history::operation::{Operation, Outcome};

use super::{DamageTotal, ViolationDiagnosis, returned_ns};
use crate::results::fault_family::{POWER_FAILURES, families_of};

pub(super) const POSSIBLE_CAUSE: &str = "possible cause (only the timing suggests it)";

/// Returns the earliest time at which the damage behind the `cited` operations may have been
/// complete. The operation that reveals it can come much later.
pub(super) fn earliest_onset_ns(
    history: &History,
    cited: &[&Operation],
    revealing: Option<&Operation>,
) -> Option<u64> {
    let is_read = |it: &Operation| history.function(it).starts_with("read");
    let Some(revealing) = revealing else {
        // The last transaction may only have observed what the others did.
        let last = cited.iter().max_by_key(|it| it.invoked_ns)?;
        let is_update = WorkloadTable::from_history(history).object_access(last).is_write();
        return cited.iter().filter(|it| is_update || *it != last).map(|it| returned_ns(it)).max();
    };
    if !is_read(revealing) {
        return None;
    }
    let own =
        history.operations.iter().filter(|it| it.key == revealing.key && it.outcome == Outcome::Ok);
    let earlier = own.filter(|it| returned_ns(it) < revealing.invoked_ns);
    let last_read_ns = earlier.clone().filter(|it| is_read(it)).map(|it| it.invoked_ns).max();
    let updates_ns = earlier.filter(|it| !is_read(it)).map(returned_ns);
    updates_ns.filter(|ns| Some(*ns) > last_read_ns).min()
}

impl ViolationDiagnosis {
    /// Returns whether the counterexample belongs to damage that showed before any fault began.
    pub(super) fn is_before_faults(&self) -> bool {
        self.damage.has_faults && self.fault.is_some() && self.attribution.precedes_faults()
    }

    fn has_begun_before_faults(&self, total: &DamageTotal) -> bool {
        self.damage.has_faults && total.windows.iter().any(|it| it.cause.precedes_faults())
    }

    fn is_lead_before_faults(&self) -> bool {
        let lead = self.damage.lead().filter(|it| it.is_decisive());
        self.is_before_faults() || lead.is_some_and(|it| self.has_begun_before_faults(it))
    }

    /// Says which damage began before any fault, if some did.
    pub(in crate::report) fn describe_onset_before_faults(&self) -> Option<String> {
        let early = self.damage.totals().filter(|it| self.has_begun_before_faults(it));
        let mut subjects: Vec<&str> = early.map(DamageTotal::noun).collect();
        let is_covered = self
            .damage
            .lead()
            .is_some_and(|it| it.is_decisive() && self.has_begun_before_faults(it));
        if self.is_before_faults() && !is_covered {
            subjects.insert(0, "violation");
        }
        (!subjects.is_empty())
            .then(|| format!("the {} began before any fault", subjects.join(" and the ")))
    }

    /// Names the fault behind the counterexample, unless its kind of damage needs none. Beside a
    /// setting that allows the anomaly, a fault is named only if it fits all of that damage.
    pub(in crate::report) fn describe_fault_briefly(&self, has_setting: bool) -> Option<String> {
        let fault = self.fault.as_ref()?;
        if self.is_lead_before_faults() {
            return None;
        }
        if self.attribution.is_open() {
            return (!has_setting)
                .then(|| "cause unknown: the records single out no fault".to_owned());
        }
        let mut windows = self.damage.lead().into_iter().flat_map(|it| &it.windows);
        let label = match (has_setting, windows.all(|it| it.cause == self.attribution)) {
            (true, true) => "likely trigger",
            (true, false) => return None,
            (false, _) if self.attribution.rests_on_timing(&self.damage) => POSSIBLE_CAUSE,
            (false, true) if self.describe_onset_before_faults().is_none() => "likely cause",
            (false, _) => "likely cause of this example",
        };
        Some(self.attribution.describe_as(label).unwrap_or_else(|| fault.clone()))
    }

    /// Returns false if the records point to other faults than those that lose unsynced data.
    pub(in crate::report) fn may_stem_from_disks(&self) -> bool {
        let mut suspects = self.attribution.suspects();
        self.fault.is_none() || suspects.any(|it| families_of(&it.kind).contains(&POWER_FAILURES))
    }

    /// Returns whether the power failure at `time_ns` is named as a cause or a candidate, or the
    /// records allow no diagnosis.
    pub(in crate::report) fn suspects_power_failure_at(&self, time_ns: u64) -> bool {
        let causes = self.damage.windows().map(|it| &it.cause).chain([&self.attribution]);
        let mut suspects = causes.flat_map(|cause| cause.suspects());
        self.fault.is_none()
            || suspects.any(|it| {
                families_of(&it.kind).contains(&POWER_FAILURES) && it.is_active_at(time_ns)
            })
    }
}
