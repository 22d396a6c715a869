//! Decides whether two names, perhaps from different campaigns or releases, are the same failure.

use super::group::stable_group_id;
use super::symptom::Symptom;

/// Returns what two failure names or IDs have in common, as an ID, or `None` if they must be
/// different failures. A name without a symptom, as earlier releases wrote them, fits any symptom.
pub(crate) fn common_failure_id(one: &str, other: &str) -> Option<String> {
    let ((one, ours), (other, theirs)) = (Symptom::split_name(one), Symptom::split_name(other));
    let id = stable_group_id(one);
    if id != stable_group_id(other) {
        return None;
    }
    let symptom = match (ours, theirs) {
        (Some(ours), Some(theirs)) => Some(ours.intersect(&theirs)?),
        (ours, theirs) => ours.or(theirs),
    };
    Some(symptom.map_or_else(|| id.clone(), |symptom| symptom.append_to(&id)))
}

/// Returns whether two failure names or IDs may denote the same failure.
pub(crate) fn may_be_same_failure(one: &str, other: &str) -> bool {
    common_failure_id(one, other).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_of_an_earlier_release_fits_every_symptom_of_its_rule() {
        let old = "db: linearizability: key … is not linearizable";
        let lost = "db: linearizability: reworded [lost write; needs a crash]";
        let id = "db: linearizability [lost write; needs a crash]";
        assert_eq!(common_failure_id(old, lost).as_deref(), Some(id));
        assert!(may_be_same_failure(id, lost));
        assert!(may_be_same_failure("db: linearizability [lost write]", lost));
        assert!(!may_be_same_failure(lost, "db: linearizability [lost write; needs no fault]"));
        assert!(!may_be_same_failure(lost, "db: bank [lost write; needs a crash]"));
        let skew = "db: isolation: SI is broken: write skew (G#) [needs no fault]";
        assert!(may_be_same_failure(skew, &stable_group_id(skew)));
        assert!(!may_be_same_failure(skew, "db: isolation: lost update"));
    }
}
