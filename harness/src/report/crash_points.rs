//! The points at which nodes were crashed right before they wrote, synced, renamed or removed a file: how often, and what was lost.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::Value;
use squall_checker::sorting::LightSort as _;

use super::numbers::FaultRow;
use super::table::Table;
use super::words::{count, shortened, shown};

/// With what the event of such a fault begins.
const BEGINS: [&str; 4] = ["sync of ", "write of ", "rename to ", "removal of "];

/// Longest name of a point, in characters.
const POINT_CHARS_MAX: usize = 90;

/// The columns of the table.
pub(super) const TITLES: [&str; 4] =
    ["crashed before", "tries", "sectors lost", "directory entries lost"];

/// One line of the table; the points that lost most come first.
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

/// The table as text; nothing for a run without such faults.
pub(super) fn lines(faults: &[FaultRow]) -> Vec<String> {
    let rows = rows(faults);
    if rows.is_empty() {
        return Vec::new();
    }
    let mut table = Table::new(1, TITLES);
    rows.into_iter().for_each(|row| table.row(row));
    table.lines()
}

/// What power failures took from the disks of their nodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Lost {
    /// Sectors that were written and not durable.
    pub sectors: u64,
    /// Names that were made, changed or taken away and not durable.
    pub names: u64,
}

impl Lost {
    /// Whether it is nothing.
    pub(super) fn is_nothing(&self) -> bool {
        *self == Lost::default()
    }

    /// What a probe says, wherever it says so: one fault may hit several nodes.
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
