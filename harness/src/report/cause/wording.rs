//! Puts into words what became of a missed write, and which nodes a violation involves.

use std::collections::BTreeSet;

use squall_checker::check::damage::{FollowedWrite, WriteFate};
use squall_checker::history::History;
use squall_checker::history::operation::{Operation, Outcome};

use super::returned_ns;
use crate::report::witness::short_text::abbreviate;

/// Maximum number of nodes that a sentence lists.
const NODES_MAX: usize = 7;

/// Says what became of the write. Returns `None` if that would add nothing to the counterexample.
pub(super) fn describe_missed_write(
    history: &History,
    missed: &FollowedWrite<'_>,
) -> Option<String> {
    let reader = history.node(missed.miss.read).map(abbreviate);
    let served = |what: &str| match &reader {
        Some(reader) => format!("{reader} served {what}"),
        None => format!("a client got {what}"),
    };
    let (write, nodes) = (describe_write(history, missed), &missed.nodes_without_write);
    let read_from = match (nodes.len(), missed.fate) {
        (0, _) => String::new(),
        (_, WriteFate::LostOnAllNodes) => format!(" (read afterwards: {})", list_nodes(nodes)),
        _ => format!(" (read afterwards: only {})", list_nodes(nodes)),
    };
    let is_set = missed.is_element;
    let older = served(if is_set { "a result without that change" } else { "the older value" });
    // A former leader may show a write for a while after another node has missed it.
    let end = match missed.later_sighting.is_some() {
        true => "the last reads all missed it",
        false => "no node showed it again",
    };
    let lost = |scope: &str| format!("{write} is lost{scope}: {older}, and {end}{read_from}");
    let sentence = match missed.fate {
        WriteFate::LostOnAllNodes if history.header.iter().any(|it| !it.nodes.is_empty()) => {
            lost(" on all nodes")
        }
        WriteFate::LostOnAllNodes => lost(" on all nodes that served clients"),
        WriteFate::Lost => lost(""),
        WriteFate::Kept => {
            let sighting = missed.later_sighting?;
            let node = history.node(sighting).map_or_else(|| "another read".into(), abbreviate);
            if !missed.is_identifiable {
                let found = if missed.is_delete { "none" } else { "the newer one" };
                format!("{older} after {write}; {node} later found {found}")
            } else {
                let is_later = sighting.invoked_ns > returned_ns(missed.miss.read);
                let showed = if is_later { "later showed" } else { "still had, in a final read," };
                format!("{}: {node} {showed} {write}", served("a stale value"))
            }
        }
        _ if reader.is_none() && !missed.is_delete => return None,
        _ => {
            let why = match missed.is_overwritten {
                true => "it was overwritten too soon",
                false => "too few reads followed",
            };
            format!("{older} after {write}; {why} to tell whether it was lost")
        }
    };
    let came_back = match (missed.is_delete, is_set) {
        (false, _) => "",
        (true, false) => "a deleted value came back: ",
        (true, true) => "a removed element came back: ",
    };
    Some(format!("{came_back}{sentence}"))
}

/// Names the write and its node, such as `the write of 7 that n1 acknowledged`.
fn describe_write(history: &History, missed: &FollowedWrite<'_>) -> String {
    let value = abbreviate(&missed.value);
    let write = match (missed.is_element, missed.is_delete) {
        (true, true) => format!("the removal of {value}"),
        (true, false) => format!("the add of {value}"),
        (false, true) => "the delete".to_owned(),
        (false, false) => format!("the write of {value}"),
    };
    match (history.node(missed.miss.write).map(abbreviate), missed.miss.write.outcome) {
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
