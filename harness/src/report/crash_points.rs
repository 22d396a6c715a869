//! Builds the table of crash points. A crash point is a file write, sync, rename or removal just
//! before which a node was crashed. The table shows how often each was tried and how much data was
//! lost.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::Value;
use squall_checker::sorting::LightSort as _;

use super::numbers::FaultRow;
use super::table::Table;
use super::words::{count, shortened, shown};

/// Prefixes of the trigger events that identify a crash point.
const BEGINS: [&str; 4] = ["sync of ", "write of ", "rename to ", "removal of "];

/// Maximum length of a crash point's name, in characters.
const POINT_CHARS_MAX: usize = 90;

pub(super) const TITLES: [&str; 4] =
    ["crashed before", "tries", "sectors lost", "directory entries lost"];

/// Returns one table row per crash point, largest loss first.
pub(super) fn rows(faults: &[FaultRow]) -> Vec<[String; 4]> {
    let mut points: BTreeMap<&str, (u64, u64, u64)> = BTreeMap::new();
    for fault in faults.iter().filter(|fault| fault.skipped.is_none()) {
        let event = fault.resolved.as_ref().and_then(|it| it["trigger"]["event"].as_str());
        let Some(event) = event.filter(|event| BEGINS.iter().any(|begin| event.starts_with(begin)))
        else {
            continue;
        };
        let (tries, sectors, names) = points.entry(event).or_default();
        *tries += 1;
        *sectors += fault.lost.sectors;
        *names += fault.lost.names;
    }
    let mut points: Vec<_> = points.into_iter().collect();
    points.light_sort_by_key(|(_, (_, sectors, names))| Reverse((*sectors, *names)));
    let row = |(point, (tries, sectors, names)): (&str, (u64, u64, u64))| {
        [shortened(&shown(point), POINT_CHARS_MAX), count(tries), count(sectors), count(names)]
    };
    points.into_iter().map(row).collect()
}

/// Returns the table as lines of text, or no lines if the run had no crash points.
pub(super) fn lines(faults: &[FaultRow]) -> Vec<String> {
    let rows = rows(faults);
    if rows.is_empty() {
        return Vec::new();
    }
    let mut table = Table::new(1, TITLES);
    rows.into_iter().for_each(|row| table.row(row));
    table.lines()
}

/// Counts of the unsynced data that power failures removed from the nodes' disks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Lost {
    /// Number of sectors that were written but not durable.
    pub sectors: u64,
    /// Number of directory entries whose creation, change or removal was not durable.
    pub names: u64,
}

impl Lost {
    pub(super) fn is_nothing(&self) -> bool {
        *self == Lost::default()
    }

    /// Sums all `lost` objects in a probe result, at any depth: a fault can target several nodes.
    pub(super) fn of(probe: &Value) -> Lost {
        let number = |lost: &Value, name: &str| lost[name].as_u64().unwrap_or(0);
        let mut all = match probe.get("lost") {
            Some(lost) => Lost { sectors: number(lost, "sectors"), names: number(lost, "names") },
            None => Lost::default(),
        };
        let below: Vec<&Value> = match probe {
            Value::Object(fields) => fields.values().collect(),
            Value::Array(items) => items.iter().collect(),
            _ => Vec::new(),
        };
        for lost in below.into_iter().map(Lost::of) {
            all.sectors += lost.sectors;
            all.names += lost.names;
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn what_several_nodes_lost_is_added_up() {
        let of = |sectors: u64| json!({"disk": {"lost": {"names": 1, "sectors": sectors, "survived": 4}}});
        assert_eq!(Lost::of(&of(3)), Lost { sectors: 3, names: 1 });
        assert_eq!(Lost::of(&json!({"nodes": [of(3), of(4)]})), Lost { sectors: 7, names: 2 });
        assert!(Lost::of(&json!({"ok": true})).is_nothing());
    }
}
