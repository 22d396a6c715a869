//! Puts into words what became of a missed write, and which nodes a violation involves.

use std::collections::BTreeSet;

use squall_checker::history::History;
use squall_checker::history::operation::{Operation, Outcome};
use squall_checker::history::values::ValueId;

use super::fate::{FollowedWrite, WriteFate};
use crate::report::witness::short_text::abbreviate;

/// Maximum number of nodes that a sentence lists.
const NODES_MAX: usize = 7;

/// Says what became of the write. Returns `None` if that would add nothing to the counterexample.
pub(super) fn describe_missed_write(missed: &FollowedWrite<'_>) -> Option<String> {
    let reader = missed.node(missed.read).map(abbreviate);
    let served = |what: &str| match &reader {
        Some(reader) => format!("{reader} served {what}"),
        None => format!("a client got {what}"),
    };
    let (write, nodes) = (describe_write(missed), missed.nodes_without_write());
    let read_from = match (nodes.len(), missed.fate) {
        (0, _) => String::new(),
        (_, WriteFate::LostOnAllNodes) => format!(" (read afterwards: {})", list_nodes(&nodes)),
        _ => format!(" (read afterwards: only {})", list_nodes(&nodes)),
    };
    let is_set = missed.accesses.element.is_some();
    let older = served(if is_set { "the set without that change" } else { "the older value" });
    // A former leader may show a write for a while after another node has missed it.
    let end = match missed.sighting.is_some_and(|it| !missed.accesses.precedes(it, missed.read)) {
        true => "the last reads all missed it",
        false => "no node showed it again",
    };
    let lost = |scope: &str| format!("{write} is lost{scope}: {older}, and {end}{read_from}");
    let sentence = match missed.fate {
        WriteFate::LostOnAllNodes => lost(" on all nodes"),
        WriteFate::Lost => lost(""),
        WriteFate::Kept => {
            let sighting = missed.sighting?;
            let node = missed.node(sighting).map_or_else(|| "another read".into(), abbreviate);
            format!("{}: {node} later showed {write}", served("a stale value"))
        }
        WriteFate::Undecided if reader.is_none() && !is_delete(missed) => return None,
        WriteFate::Undecided => {
            let why = match missed.is_overwritten {
                true => "it was overwritten too soon",
                false => "too few reads followed",
            };
            format!("{older} after {write}; {why} to tell whether it was lost")
        }
    };
    let came_back = match (is_delete(missed), is_set) {
        (false, _) => "",
        (true, false) => "a deleted value came back: ",
        (true, true) => "a removed element came back: ",
    };
    Some(format!("{came_back}{sentence}"))
}

fn is_delete(missed: &FollowedWrite<'_>) -> bool {
    let history = missed.accesses.history;
    missed.write.wrote.is_some_and(|value| match missed.accesses.element {
        Some(_) => value == ValueId::NULL,
        None => history.display_value(value) == "null",
    })
}

/// Names the write and its node, such as `the write of 7 that n1 acknowledged`.
fn describe_write(missed: &FollowedWrite<'_>) -> String {
    let show = |value| abbreviate(&missed.accesses.history.display_value(value));
    let write = match (missed.accesses.element, is_delete(missed)) {
        (Some(element), true) => format!("the removal of {}", show(element)),
        (Some(element), false) => format!("the add of {}", show(element)),
        (None, true) => "the delete".to_owned(),
        (None, false) => {
            format!("the write of {}", missed.write.wrote.map(show).unwrap_or_default())
        }
    };
    match (missed.node(missed.write).map(abbreviate), missed.write.operation.outcome) {
        (Some(node), Outcome::Ok) => format!("{write} that {node} acknowledged"),
        (Some(node), _) => format!("{write} that {node} received"),
        (None, _) => write,
    }
}

/// Names the node that served the `revealing` operation, and the nodes of the other `cited` ones.
pub(super) fn describe_nodes(
    history: &History,
    revealing: &Operation,
    cited: &[&Operation],
) -> Option<String> {
    let node = abbreviate(history.node(revealing)?);
    let others = cited.iter().filter(|it| !std::ptr::eq(**it, revealing));
    let others: BTreeSet<&str> = others.filter_map(|it| history.node(it)).collect();
    let others = match others.len() {
        0 => String::new(),
        _ => format!("; the other operations went to {}", list_nodes(&others)),
    };
    Some(format!("{node} served the result that revealed the violation{others}"))
}

pub(super) fn list_nodes(nodes: &BTreeSet<&str>) -> String {
    let more = (nodes.len() > NODES_MAX).then(|| format!("{} more", nodes.len() - NODES_MAX));
    let names = nodes.iter().take(NODES_MAX).map(|node| abbreviate(node));
    names.chain(more).collect::<Vec<_>>().join(", ")
}
