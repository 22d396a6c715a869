//! Builds the table of crash points. A crash point is a file write, sync, rename or removal just
//! before which a node was crashed. The table shows how often each was tried and how much data was
//! lost.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use squall_checker::sorting::LightSort as _;

use crate::report::stats::FaultStats;
use crate::report::table::ReportTable;
use crate::support::console::formatting::{escape_text, format_count, truncate_chars};

/// Maximum length of a crash point's name, in characters.
const POINT_CHARS_MAX: usize = 90;

pub(in crate::report) const COLUMN_TITLES: [&str; 4] =
    ["crashed before", "tries", "sectors lost", "directory entries lost"];

/// Returns the crash point at which `fault` was injected, if any.
fn crash_point(fault: &FaultStats) -> Option<&str> {
    let trigger = fault.resolved.as_ref()?.trigger()?;
    (trigger.is_file_operation() && fault.skipped.is_none()).then_some(trigger.event)
}

/// Returns whether `fault` took effect on the node that was blocked, before the node went on.
fn took_effect_at_trigger(fault: &FaultStats) -> bool {
    let Some(receipt) = &fault.resolved else { return false };
    let Some(trigger) = receipt.trigger() else { return false };
    let targets = receipt.effect().targets;
    let hit_another_node =
        !targets.is_empty() && targets.iter().all(|node| trigger.node != Some(*node));
    fault.bit && trigger.was_held && !hit_another_node
}

/// Returns one table row per crash point that was tried, largest loss first. Kills count as tries
/// only in a run without power failures at crash points, because a kill loses no data.
pub(in crate::report) fn table_rows(faults: &[FaultStats]) -> Vec<[String; 4]> {
    let cuts_power = |fault: &FaultStats| matches!(fault.kind.as_str(), "power" | "torn");
    let needs_power = faults.iter().any(|fault| cuts_power(fault) && crash_point(fault).is_some());
    let is_try =
        |fault: &&FaultStats| took_effect_at_trigger(fault) && (cuts_power(fault) || !needs_power);
    let mut points: BTreeMap<&str, (u64, u64, u64)> = BTreeMap::new();
    for fault in faults.iter().filter(is_try) {
        let Some(event) = crash_point(fault) else { continue };
        let (tries, sectors, names) = points.entry(event).or_default();
        *tries += 1;
        *sectors += fault.lost.sectors;
        *names += fault.lost.names;
    }
    let mut points: Vec<_> = points.into_iter().collect();
    points.light_sort_by_key(|(_, (_, sectors, names))| Reverse((*sectors, *names)));
    let row = |(point, (tries, sectors, names)): (&str, (u64, u64, u64))| {
        [
            truncate_chars(&escape_text(point), POINT_CHARS_MAX),
            format_count(tries),
            format_count(sectors),
            format_count(names),
        ]
    };
    points.into_iter().map(row).collect()
}

/// Returns the table, if the run had crash points.
pub(in crate::report) fn table(faults: &[FaultStats]) -> Option<ReportTable> {
    let mut table = ReportTable::new(1, COLUMN_TITLES);
    for row in table_rows(faults) {
        table.add_row(row);
    }
    if table.rows.is_empty() { None } else { Some(table) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use squall_checker::history::mark::{ProbeResult, UnsyncedDataLoss};

    use super::*;

    fn crash(kind: &str, victim: &str, held: bool) -> FaultStats {
        let trigger = json!({"event": "sync of log", "node": "n1", "held": held});
        FaultStats {
            id: 0,
            kind: kind.into(),
            asked: None,
            resolved: Some(json!({"resolved": {"nodes": [victim]}, "trigger": trigger}).into()),
            skipped: None,
            bit: true,
            by_proxy: false,
            healed: true,
            lost: UnsyncedDataLoss::default(),
            felt: None,
        }
    }

    #[test]
    fn only_power_failures_that_took_effect_at_the_point_are_tries() {
        let faults = [
            crash("power", "n1", true),
            crash("torn", "n1", true),
            crash("kill", "n1", true),
            crash("power", "n2", true),
            crash("power", "n1", false),
            FaultStats { bit: false, ..crash("power", "n1", true) },
            FaultStats { skipped: Some("down".into()), ..crash("power", "n1", true) },
        ];
        assert_eq!(table_rows(&faults), [["sync of log", "2", "0", "0"]]);
    }

    #[test]
    fn kills_are_tries_if_no_crash_point_cut_the_power() {
        let timed = FaultStats { resolved: Some(json!({}).into()), ..crash("power", "n1", true) };
        let rows = table_rows(&[crash("kill", "n1", true), timed]);
        assert_eq!(rows, [["sync of log", "1", "0", "0"]]);
    }

    #[test]
    fn what_several_nodes_lost_is_added_up() {
        let probe = |sectors: u64| json!({"disk": {"lost": {"names": 1, "sectors": sectors, "survived": 4}}});
        assert_eq!(
            ProbeResult::from(probe(3)).unsynced_loss(),
            UnsyncedDataLoss { sectors: 3, names: 1 }
        );
        assert_eq!(
            ProbeResult::from(json!({"nodes": [probe(3), probe(4)]})).unsynced_loss(),
            UnsyncedDataLoss { sectors: 7, names: 2 }
        );
        assert!(ProbeResult::from(json!({"ok": true})).unsynced_loss().is_zero());
    }
}
