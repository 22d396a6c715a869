//! Tells what one operation of another tool's nemesis did.
//!
//! An operation has two entries, its request and its result. Tests name their operations freely, and
//! `start` may begin any fault or restart a node, so the result is consulted before the name.

use std::collections::BTreeSet;

use serde_json::Value;
use squall_checker::history::event::HistoryEvent;
use squall_checker::history::mark::FaultEffect;

use super::nemesis::{ALL_NODES, NemesisFaultKind};
use super::operation_name::{OperationName, reports_unknown_action};
use super::requests::{elements, name_of};

/// Requests that leave the choice of nodes to the nemesis.
const NODE_CHOICES: [&str; 8] =
    ["one", "minority", "majority", "minority-third", "primaries", "primary", "leader", "random"];

pub(super) enum NemesisAction {
    Begin(NemesisFaultKind),
    End(NemesisFaultKind),
    EndAll,
    Nothing,
    Unknown,
}

pub(super) struct NemesisOperation<'a> {
    pub(super) request: &'a HistoryEvent,
    pub(super) result: &'a HistoryEvent,
    pub(super) name: OperationName,
    pub(super) time_ns: u64,
}

/// Some tools write one entry for each operation.
pub(super) fn is_result_of(request: &HistoryEvent, next: &HistoryEvent) -> bool {
    let is_result = action_in_result(&request.value).is_some()
        || request.value.is_object()
            && read_grudge(&request.value).is_none()
            && elements(&request.value).is_empty();
    let is_other_request = read_nodes(&request.value).is_some_and(|it| !it.contains(ALL_NODES))
        && std::mem::discriminant(&request.value) == std::mem::discriminant(&next.value)
        && action_in_result(&next.value).is_none()
        && request.value != next.value;
    request.f == next.f && (request.value == next.value || !is_result && !is_other_request)
}

fn action_in_result(result: &Value) -> Option<NemesisAction> {
    use NemesisFaultKind::{Kill, Partition, Pause};
    let text = result.to_string();
    let says = |phrases: &[&str]| phrases.iter().any(|it| text.contains(it));
    Some(if says(&["no-target", "not-started", "already disrupting"]) {
        NemesisAction::Nothing
    } else if says(&["isolated", "Cut off"]) {
        NemesisAction::Begin(Partition)
    } else if says(&["network-healed", "fully connected"]) {
        NemesisAction::End(Partition)
    } else if says(&["resumed\""]) {
        NemesisAction::End(Pause)
    } else if says(&["paused\""]) {
        NemesisAction::Begin(Pause)
    } else if says(&["killed\""]) {
        NemesisAction::Begin(Kill)
    } else if says(&["started\"", "already-running"]) {
        NemesisAction::End(Kill)
    } else {
        return None;
    })
}

impl NemesisOperation<'_> {
    pub(super) fn action(&self) -> NemesisAction {
        use NemesisAction::{Begin, End, EndAll, Nothing, Unknown};
        use NemesisFaultKind::{Kill, Partition, Pause};
        let words = Vec::from_iter(self.name.words.iter().map(String::as_str));
        let has = |wanted: &[&str]| self.name.has_any(wanted);
        let is_end = has(&["stop", "heal", "end", "recover"]);
        // These also end a process, but do more than that.
        if has(&["wipe", "corrupt", "truncate", "bitflip", "power", "clock", "storm"]) {
            return if is_end || has(&["check", "reset"]) { Nothing } else { Unknown };
        }
        let in_result =
            action_in_result(&self.result.value).filter(|_| self.exported_id().is_none());
        let may_restart = is_end || has(&["start", "restart", "fix", "revive"]);
        match in_result {
            Some(End(Kill)) if !may_restart => return Unknown,
            Some(action) => return action,
            None => {}
        }
        let kinds = [
            (Partition, has(&["partition", "isolate"])),
            (Kill, has(&["kill", "crash"])),
            (Pause, has(&["pause"])),
        ];
        if let Some((kind, _)) = kinds.into_iter().find(|(_, is_named)| *is_named) {
            return if is_end { End(kind) } else { Begin(kind) };
        }
        match words[..] {
            ["resume" | "unpause", ..] => End(Pause),
            ["start" | "restart"] => End(Kill),
            ["start" | "restart", _]
                if self.exported_id().is_none()
                    && self.nodes().is_some()
                    && !has(&["packet", "net", "network", "slow"]) =>
            {
                End(Kill)
            }
            _ if !is_end || self.nodes().is_some() && has(&["stop"]) => Unknown,
            [_] => EndAll,
            _ => Nothing,
        }
    }

    /// Returns whether it only makes sure that the nodes run, as Jepsen does at the end of a test.
    pub(super) fn is_plain_start(&self) -> bool {
        let is_start = self.name.words == ["start"] && read_nodes(&self.request.value).is_some();
        is_start
            || !self.name.words.iter().any(|it| it.contains("start"))
            || self.result.value.to_string().contains("already-running")
    }

    /// Returns whether the name or the result of a fault of `kind` has a part that is not understood.
    pub(super) fn has_unknown_part(&self, kind: NemesisFaultKind) -> bool {
        let lists_nodes = kind == NemesisFaultKind::Partition || self.exported_id().is_some();
        self.name.has_unknown_part() || !lists_nodes && reports_unknown_action(&self.result.value)
    }

    pub(super) fn exported_id(&self) -> Option<u64> {
        self.result.value.get("stage").and(self.result.value["id"].as_u64())
    }

    fn exported_effect(&self) -> Option<FaultEffect<'_>> {
        self.exported_id()?;
        Some(FaultEffect::from_json(&self.result.value["resolved"]))
    }

    pub(super) fn nodes(&self) -> Option<BTreeSet<String>> {
        if let Some(effect) = self.exported_effect() {
            return (!effect.targets.is_empty())
                .then(|| effect.targets.into_iter().map(str::to_owned).collect());
        }
        let nodes = read_nodes(&self.result.value).or_else(|| read_nodes(&self.request.value))?;
        // The history does not say which nodes have a role.
        if self.name.role.is_some() && nodes.contains(ALL_NODES) { None } else { Some(nodes) }
    }

    pub(super) fn grudge(&self) -> Option<Grudge> {
        if let Some(effect) = self.exported_effect() {
            return Some(
                effect
                    .cuts
                    .iter()
                    .map(|(from, to)| (to.to_string(), vec![from.to_string()]))
                    .collect(),
            );
        }
        read_grudge(&self.result.value).or_else(|| read_grudge(&self.request.value))
    }
}

fn read_nodes(value: &Value) -> Option<BTreeSet<String>> {
    let is_node = |name: &String| {
        name == ALL_NODES || name.contains(|it: char| it.is_ascii_digit()) && !name.contains(' ')
    };
    let is_name =
        |name: &String| !NODE_CHOICES.contains(&&**name) && !name.ends_with("ed") || is_node(name);
    match value {
        Value::String(_) => {
            Some(BTreeSet::from([name_of(value)])).filter(|it| it.iter().all(is_node))
        }
        Value::Object(results) if !results.contains_key("set") => {
            // A keyword without a number is the name of a field.
            let are_nodes = !results.contains_key("map")
                && results.keys().all(|it| !it.starts_with(':') || is_node(it));
            are_nodes
                .then(|| results.keys().map(|it| it.trim_start_matches(':').to_owned()).collect())
        }
        Value::Array(_) | Value::Object(_) => {
            let items = elements(value);
            items
                .iter()
                .map(|it| Some(name_of(it)).filter(|name| it.is_string() && is_name(name)))
                .collect()
        }
        _ => None,
    }
}

/// Each node, with the nodes whose messages it drops.
pub(super) type Grudge = Vec<(String, Vec<String>)>;

fn read_grudge(value: &Value) -> Option<Grudge> {
    match value {
        Value::String(text) => parse_printed_grudge(text.strip_prefix("Cut off ")?),
        Value::Array(tagged) => read_grudge(tagged.last()?),
        Value::Object(map) if !map.contains_key("map") => {
            let read_entry = |(receiver, senders): (&String, &Value)| {
                let senders = senders.get("set").unwrap_or(senders).as_array()?;
                Some((
                    receiver.trim_start_matches(':').to_owned(),
                    senders.iter().map(name_of).collect(),
                ))
            };
            map.iter().map(read_entry).collect()
        }
        _ => None,
    }
}

/// Parses the form of Jepsen before 2018, as in `{:n1 #{:n2 :n3}}`. Some files have other brackets.
fn parse_printed_grudge(text: &str) -> Option<Grudge> {
    let mut grudge = Grudge::new();
    let mut depth: i32 = 0;
    let is_separator = |it: char| "{[(}]), \"#".contains(it);
    for piece in text.split_inclusive(is_separator) {
        let name = piece.trim_end_matches(is_separator).trim_start_matches(':').to_owned();
        match depth {
            _ if name.is_empty() => {}
            1 => grudge.push((name, Vec::new())),
            2 => grudge.last_mut()?.1.push(name),
            _ => return None,
        }
        depth += i32::from(piece.ends_with(['{', '[', '(']))
            - i32::from(piece.ends_with(['}', ']', ')']));
    }
    (depth == 0).then_some(grudge)
}
