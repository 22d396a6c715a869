//! Checks that an upgrade went through all its stages.

use std::collections::BTreeSet;

use super::{EvidenceCheckInputs, RunEvidence};
use crate::check::upgrade::{
    FORCED_STOP_REMEDY, UpgradeRecord, describe_outage_limits, describe_stage_limit,
};
use crate::history::mark::UpgradeOutage;

const REMEDY: &str = "look for the cause in the node logs";

pub(super) fn check_upgrade(context: &EvidenceCheckInputs<'_>, evidence: &mut RunEvidence) {
    let Some(record) = UpgradeRecord::from_history(context.history) else { return };
    let remedy = |stage: &str| {
        describe_stage_limit(stage).map_or(REMEDY.into(), |limit| format!("{REMEDY}; {limit}"))
    };
    if let Some(message) = record.describe_unverified() {
        let stage = record.stage_at(u64::MAX).map_or("", |stage| &stage.name);
        let remedy = match record.describe_forced_stops() {
            Some(forced) => format!("{FORCED_STOP_REMEDY} ({forced})"),
            None => remedy(stage),
        };
        evidence.record_missing_essential_evidence(message, remedy);
    }
    let mut unserved: Vec<&UpgradeOutage> =
        record.outages.iter().filter(|it| it.served_ms.is_none()).collect();
    // The store could do without the node at another time, or without the leader of its role.
    let is_dispensable = |outage: &UpgradeOutage| {
        let mut served = record.outages.iter().filter(|it| it.served_ms.is_some());
        served.any(|it| match it.was_leader {
            true => it.role == outage.role,
            false => it.node == outage.node && !outage.was_leader,
        })
    };
    unserved.sort_by_key(|it| (it.stage.is_empty(), !is_dispensable(it)));
    if let Some(outage @ UpgradeOutage { node, limit_ms, stage, .. }) = unserved.first() {
        let nodes = BTreeSet::from_iter(unserved.iter().map(|it| &*it.node));
        let nodes = Vec::from_iter(nodes).join(" or ");
        let message = format!(
            "the upgrade's stage `{stage}` acknowledged no write in the {} s for which {node} was \
             down",
            limit_ms / 1_000
        );
        match is_dispensable(outage) {
            true => evidence.record_missing_essential_evidence(
                message,
                format!("{REMEDY}; {}", describe_outage_limits(outage)),
            ),
            false => evidence.record_untested(
                format!("writes while {nodes} was down (none was acknowledged)"),
                message,
                "`squall gate` compares this with the old version alone",
            ),
        }
    }
    if let Some(message) = record.describe_forced_stops() {
        evidence.record_untested(
            format!("a clean shutdown ({message}; {FORCED_STOP_REMEDY})"),
            message,
            FORCED_STOP_REMEDY,
        );
    }
    for what in record.untested {
        let message = format!("the upgrade did not test {what}");
        evidence.record_untested(what, message, "try other seeds and variants");
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::history::History;

    /// Returns the upgrade's gaps in a run with the stages `old` and `mixed`, and these events.
    fn gaps(events: &[Value]) -> Vec<(bool, String)> {
        let planned = json!({"event": "planned", "variant": "calm", "stages": ["old", "mixed"], "first_fault": 0});
        let mut text = json!({"squall_history": 1, "nodes": ["n1", "n2"]}).to_string();
        for (time, value) in [planned].iter().chain(events).enumerate() {
            let event = json!({"time": time, "type": "info", "process": "harness", "f": "upgrade", "value": value});
            text += &format!("\n{event}");
        }
        let history = History::read(text.as_bytes()).unwrap();
        let evidence = RunEvidence::from_history(&history, history.timeline()).unwrap();
        let own = evidence.gaps.into_iter().filter(|gap| gap.message.starts_with("the upgrade"));
        own.map(|gap| (gap.withholds_valid, gap.message)).collect()
    }

    fn both_stages() -> Vec<Value> {
        let of = |stage| {
            ["stage-began", "stage-verified"].map(|it| json!({"event": it, "stage": stage}))
        };
        ["old", "mixed"].map(of).concat()
    }

    #[test]
    fn a_stage_that_lacks_any_of_its_events_is_named_and_withholds_valid() {
        assert_eq!(gaps(&both_stages()), []);
        for (missing, stage) in ["old", "old", "mixed", "mixed"].into_iter().enumerate() {
            let mut events = both_stages();
            events.remove(missing);
            let [(true, message)] = &gaps(&events)[..] else { panic!("without event {missing}") };
            assert!(message.contains(&format!("stage `{stage}` was not verified")), "{message}");
            assert_eq!(message.ends_with("not reached: `mixed`"), stage == "old");
        }
    }

    #[test]
    fn an_outage_without_writes_withholds_valid_only_if_the_store_can_do_without_the_node() {
        let outage = |node: &str, was_leader, served_ms: Option<u64>| {
            let role = node.split('-').next();
            json!({"event": "outage", "node": node, "role": role, "was_leader": was_leader,
                "served_ms": served_ms, "limit_ms": 10_000})
        };
        for (led, served, served_led, withholds) in [
            (false, "db-2", true, true),
            (false, "db-1", false, true),
            (false, "db-2", false, false),
            (false, "lock-1", true, false),
            (true, "db-1", false, false),
        ] {
            let outages = vec![outage("db-1", led, None), outage(served, served_led, Some(5))];
            let gaps = gaps(&[both_stages(), outages].concat());
            assert_eq!(Vec::from_iter(gaps.iter().map(|it| it.0)), [withholds], "{served}");
        }
    }
}
