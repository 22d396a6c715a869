//! Chooses the node that stands in for each node of a history.

use std::collections::BTreeSet;

use squall_checker::history::History;
use squall_checker::sorting::LightSort as _;

use super::nemesis::NemesisLog;

/// A larger number in a name is an ID rather than a position.
const POSITION_MAX: u32 = 25;

/// The names of the nodes, in the order of `n1`, `n2` and so on.
pub(in crate::jobs::replay) struct RecordedNodes(Vec<String>);

fn split_number(name: &str) -> (&str, Option<u32>) {
    let prefix = name.trim_end_matches(|it: char| it.is_ascii_digit());
    (prefix, name[prefix.len()..].parse().ok())
}

impl RecordedNodes {
    pub(in crate::jobs::replay) fn read(history: &History, nemesis: &NemesisLog) -> RecordedNodes {
        let contacted = history.operations.iter().filter_map(|it| history.node(it));
        let names = BTreeSet::from_iter(contacted.chain(nemesis.nodes.iter().map(String::as_str)));
        let mut names = Vec::from_iter(names);
        names.light_sort_by_key(|name| split_number(name));
        // No event may have named `n2`, as when it was the bridge of a partition.
        if let (Some(first), Some(last)) = (names.first(), names.last())
            && let (prefix, Some(highest @ ..=POSITION_MAX)) = split_number(last)
            && !prefix.contains('.')
        {
            let lowest = u32::from(split_number(first).1 != Some(0));
            let all = Vec::from_iter((lowest..=highest).map(|number| format!("{prefix}{number}")));
            if names.iter().all(|name| all.iter().any(|it| it == name)) {
                return RecordedNodes(all);
            }
        }
        RecordedNodes(names.into_iter().map(str::to_owned).collect())
    }

    pub(in crate::jobs::replay) fn count(&self) -> u32 {
        self.0.len() as u32
    }

    pub(super) fn index_of(&self, name: &str) -> Option<u32> {
        self.0.iter().position(|it| it == name).map(|index| index as u32)
    }

    pub(super) fn stand_in(&self, name: &str) -> String {
        self.index_of(name).map_or_else(|| name.to_owned(), |index| format!("n{}", index + 1))
    }

    /// Says which nodes have another name in the replay, if any have.
    pub(in crate::jobs::replay) fn describe_renaming(&self) -> Option<String> {
        let is_renamed = self.0.iter().any(|name| self.stand_in(name) != *name);
        let pairs = self.0.iter().map(|name| format!("{name} is {}", self.stand_in(name)));
        is_renamed.then(|| Vec::from_iter(pairs).join(", "))
    }
}
