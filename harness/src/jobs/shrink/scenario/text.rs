//! Writes one recorded request or fault in the words of a scenario.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};
use squall_nemeses::Fault;
use squall_nemeses::fault::clock::{ClockFault, ClockFaultKind};

use super::events::{CitedRequest, RecordedFault};
use crate::support::codec;
use crate::support::parse::duration::format_time_ms;

const KEY_NAMES: [&str; 8] = ["x", "y", "z", "u", "v", "w", "s", "t"];

/// Gives the keys and values of a counterexample short names, in the order of their use.
#[derive(Default)]
pub(super) struct RequestWriter {
    keys: Vec<String>,
    values: Vec<i64>,
}

fn position_or_push<T: PartialEq>(known: &mut Vec<T>, item: T) -> usize {
    known.iter().position(|it| *it == item).unwrap_or_else(|| {
        known.push(item);
        known.len() - 1
    })
}

impl RequestWriter {
    fn key(&mut self, key: &str) -> Option<&'static str> {
        KEY_NAMES.get(position_or_push(&mut self.keys, key.to_owned())).copied()
    }

    fn value(&mut self, value: &Value) -> Option<String> {
        if value.is_null() {
            return Some("nothing".into());
        }
        Some((position_or_push(&mut self.values, value.as_i64()?) + 1).to_string())
    }

    /// Returns `None` if a scenario has no such request. `is_counter` tells what `add` means.
    pub(super) fn write(&mut self, request: &CitedRequest, is_counter: bool) -> Option<String> {
        let argument = &request.argument;
        if request.function == "txn" {
            let parts = argument.as_array()?.iter().map(|part| self.part_of_transaction(part));
            return Some(format!("txn {}", parts.collect::<Option<Vec<_>>>()?.join(", ")));
        }
        let key = self.key(request.key.as_ref()?)?;
        Some(match &*request.function {
            "write" if argument.is_null() => format!("delete {key}"),
            "add" if is_counter => format!("increment {key} {argument}"),
            verb @ ("read" | "dequeue" | "acquire" | "release") => format!("{verb} {key}"),
            verb @ ("write" | "add" | "enqueue") => {
                format!("{verb} {key} {}", self.value(argument)?)
            }
            "cas" => {
                format!("cas {key} {} {}", self.value(&argument[0])?, self.value(&argument[1])?)
            }
            _ => return None,
        })
    }

    fn part_of_transaction(&mut self, part: &Value) -> Option<String> {
        let key = self.key(&part[1].to_string())?;
        Some(match part[0].as_str()? {
            "r" => format!("read {key}"),
            "w" => format!("write {key} {}", self.value(&part[2])?),
            "append" => format!("append {key} {}", self.value(&part[2])?),
            _ => return None,
        })
    }
}

/// A step that injects a fault, whose nodes have yet to get their names.
pub(super) struct FaultPhrase {
    pub(super) verb: String,
    pub(super) targets: Vec<String>,
    /// `to` or `from`, and the nodes after it.
    pub(super) peers: Option<(&'static str, Vec<String>)>,
    /// The clause with the settings, with a space before it.
    pub(super) settings: String,
}

/// Returns the steps that inject `recorded` into a cluster of these `nodes`.
pub(super) fn fault_phrases(recorded: &RecordedFault, nodes: &[String]) -> Vec<FaultPhrase> {
    let fault = &recorded.fault;
    if matches!(fault, Fault::Partition(_)) {
        return partition_phrases(&recorded.resolved.state.cuts, nodes);
    }
    let tagged = codec::to_value(fault);
    let fields = tagged.as_object().and_then(|it| it.values().next()?.as_object());
    let mut fields = fields.cloned().unwrap_or_default();
    let mut has_target = fields.remove("target").or(fields.remove("hits")).is_some();
    fields.remove("name");
    if let Some(links) = fields.remove("on") {
        let selector = links.as_object().and_then(|it| it.keys().next()).cloned();
        has_target = !matches!(selector.as_deref(), None | Some("links"));
        match selector.as_deref() {
            None | Some("around") => {}
            Some("clients") if fault.kind() == "client-cut" => {}
            Some("links") => drop(fields.insert("on".into(), links)),
            Some(side) => {
                let any_node = Map::from_iter([(side.to_owned(), "any".into())]);
                fields.insert("on".into(), any_node.into());
            }
        }
    }
    let settings = match fault {
        Fault::Clock(ClockFault { shape: ClockFaultKind::Jump { offset_ms }, .. }) => {
            let sign = if *offset_ms < 0 { '-' } else { '+' };
            format!(" by {sign}{}", format_time_ms(offset_ms.unsigned_abs()))
        }
        _ if fields.is_empty() => String::new(),
        _ => format!(" with {}", inline_fields(&fields)),
    };
    let program = recorded.program.as_ref().map(|name| format!(" {name} on")).unwrap_or_default();
    let targets = if has_target { recorded.resolved.nodes.clone() } else { Vec::new() };
    vec![FaultPhrase { verb: format!("{}{program}", fault.kind()), targets, peers: None, settings }]
}

fn inline_fields(fields: &Map<String, Value>) -> String {
    let key = |name: &str| if name.contains('>') { format!("\"{name}\"") } else { name.to_owned() };
    let pairs =
        fields.iter().map(|(name, value)| format!("{} = {}", key(name), inline_toml(value)));
    Vec::from_iter(pairs).join(", ")
}

fn inline_toml(value: &Value) -> String {
    match value {
        Value::Object(fields) => format!("{{ {} }}", inline_fields(fields)),
        Value::Array(items) => {
            format!("[{}]", Vec::from_iter(items.iter().map(inline_toml)).join(", "))
        }
        plain => plain.to_string(),
    }
}

/// Covers the directed `cuts` with few steps, each between two sets of nodes.
fn partition_phrases(cuts: &BTreeSet<(String, String)>, nodes: &[String]) -> Vec<FaultPhrase> {
    let mut senders_by_receivers: BTreeMap<Vec<String>, Vec<String>> = BTreeMap::new();
    for node in nodes {
        let receivers = cuts.iter().filter(|(from, _)| from == node).map(|(_, to)| to.clone());
        senders_by_receivers.entry(receivers.collect()).or_default().push(node.clone());
    }
    let mut sides = Vec::from_iter(senders_by_receivers);
    sides.sort_by_key(|(_, senders)| senders.len());
    let mut left = cuts.clone();
    let mut phrases = Vec::new();
    for (receivers, senders) in sides {
        let pairs = senders
            .iter()
            .flat_map(|from| receivers.iter().map(move |to| (from.clone(), to.clone())));
        let pairs = Vec::from_iter(pairs);
        if !pairs.iter().any(|pair| left.contains(pair)) {
            continue;
        }
        let reversed = Vec::from_iter(pairs.iter().map(|(from, to)| (to.clone(), from.clone())));
        let is_mutual = reversed.iter().all(|pair| cuts.contains(pair));
        left.retain(|pair| !pairs.contains(pair) && !(is_mutual && reversed.contains(pair)));
        let is_from_rest = senders.len() + receivers.len() == nodes.len();
        let (verb, peers) = match (is_mutual, is_from_rest) {
            (true, true) if senders.len() == 1 => ("isolate", None),
            (true, true) => ("partition", None),
            (true, false) => ("cut", Some(("from", receivers))),
            (false, _) => ("cut", Some(("to", receivers))),
        };
        phrases.push(FaultPhrase {
            verb: verb.into(),
            targets: senders,
            peers,
            settings: String::new(),
        });
    }
    phrases
}
