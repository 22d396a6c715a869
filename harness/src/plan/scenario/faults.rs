//! Parses the faults of a scenario, and turns each into the injections that a plan would have.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};
use squall_nemeses::fault::disk::power::PowerLossScope;
use squall_nemeses::fault::links::LinkSelector;
use squall_nemeses::fault::partition::{PartitionFault, PartitionShape};
use squall_nemeses::link_quality::DirectedLink;
use squall_nemeses::{
    ClusterLayout, Fault, FaultMechanism, FaultRng, RecordedTargets, TargetChoice,
};

use super::parse::{KEYWORDS, StepParser};
use super::step::{FaultStep, LinkDirection, NodeChoice, NodeSelection, NodeWord};
use super::words::Words;
use crate::plan::scope::{can_hit_a_role, check_name};
use crate::plan::{FaultInjection, RunPlan, fault_info, node_names, unsupported_reason};
use crate::support::codec::{self, SourceDocument};
use crate::support::seed::generator;

/// The severity of the settings that a step leaves out, in percent.
const INTENSITY: u32 = 50;

/// The nodes that a fault of a scenario has chosen.
#[derive(Debug, Clone, Default)]
pub(crate) struct ChosenNodes {
    pub(crate) targets: Vec<String>,
    /// The other ends of the links; empty for all other nodes.
    pub(crate) peers: Vec<String>,
}

impl FaultStep {
    pub(super) fn new(kind: &'static str) -> FaultStep {
        FaultStep {
            kind,
            targets: NodeSelection::default(),
            peers: NodeSelection::default(),
            direction: LinkDirection::Both,
            program: None,
            settings: Map::new(),
            for_ms: None,
        }
    }
}

impl StepParser<'_> {
    /// Parses the rest of a step that begins with `verb`, which is a kind of fault or stands for one.
    pub(super) fn fault(&mut self, verb: &str, words: &mut Words<'_>) -> Result<FaultStep, String> {
        let info = match (fault_info(verb), verb) {
            (Ok(info), _) => info,
            (Err(_), "restart") => fault_info("kill")?,
            (Err(_), _) => fault_info("partition")?,
        };
        let plan = self.plan;
        if let Some(why) = unsupported_reason(info, &plan.system, plan.deployment_features()) {
            return Err(format!("{}: {why}", info.name));
        }
        let mut step = FaultStep::new(info.name);
        if words.peek().is_some_and(|it| !KEYWORDS.contains(&it)) {
            step.program = self.program(words);
            step.targets.choices = self.choices(words)?;
            step.targets.name = self.name_for(&step.targets.choices, words)?;
        }
        let has_links = matches!(info.mechanism, FaultMechanism::Cuts | FaultMechanism::Links);
        if verb == "isolate" {
            step.direction = LinkDirection::Isolated;
        }
        if has_links && let Some(preposition @ ("to" | "from")) = words.peek() {
            words.take();
            step.direction =
                if preposition == "to" { LinkDirection::Outgoing } else { LinkDirection::Both };
            step.peers = self.selection(words)?;
        }
        self.read_fault_clauses(words, &mut step)?;
        self.check_fault(verb, &step)?;
        self.fault_kinds.insert(step.kind);
        Ok(step)
    }

    /// Reads `PROGRAM on`, as in `kill etcd on leader`.
    fn program(&self, words: &mut Words<'_>) -> Option<String> {
        let mut ahead = words.clone();
        let name = ahead.take()?;
        if !ahead.skip("on") {
            return None;
        }
        *words = ahead;
        Some(name.to_owned())
    }

    fn read_fault_clauses(
        &self,
        words: &mut Words<'_>,
        step: &mut FaultStep,
    ) -> Result<(), String> {
        loop {
            if step.for_ms.is_none() && words.skip("for") {
                step.for_ms = Some(words.time_ms()?);
            } else if step.settings.is_empty() && words.skip("by") {
                let (field, value) = read_amount(step.kind, words)?;
                step.settings.insert(field.into(), value);
            } else if words.skip("with") {
                let table = format!("settings = {{ {} }}", words.take_rest());
                let Ok(document) = SourceDocument::from_toml(&table) else {
                    return Err("end the line with the fields of a plan's fault, as in \
                                `with stop_ms = 300, run_ms = 100`"
                        .into());
                };
                let fields = document.value()["settings"].as_object();
                step.settings.extend(fields.cloned().unwrap_or_default());
            } else {
                return words.finish(&["for", "by", "with"]);
            }
        }
    }

    /// Checks `step` on some nodes that it could choose.
    fn check_fault(&self, verb: &str, step: &FaultStep) -> Result<(), String> {
        let has_targets = !step.targets.choices.is_empty();
        match (self.plan.target_need(step), has_targets) {
            (TargetNeed::Required, false) => {
                return Err(format!("`{verb}` needs a node, as in `{verb} leader` or `{verb} n1`"));
            }
            (TargetNeed::None, true) => {
                return Err(format!("`{verb}` takes no node; write only `{verb}`"));
            }
            (_, false) if !step.peers.choices.is_empty() => {
                return Err(format!("name both ends, as in `{verb} n1 to n2`"));
            }
            _ => {}
        }
        let is_named = |it: &&NodeChoice| matches!(it.word, NodeWord::Named(_));
        if step.targets.choices.iter().filter(is_named).any(|it| step.peers.choices.contains(it)) {
            return Err("a node is on both sides; name another one".into());
        }
        let is_one = matches!(&step.targets.choices[..], [only] if self.is_one_node(only));
        if step.kind == "wipe" && !is_one {
            return Err(
                "`wipe` hits one node at a time, as no store survives the loss of all copies; \
                        start it before you wipe another"
                    .into(),
            );
        }
        let mut roles = Vec::from_iter(&self.roles);
        if let Some(name) = &step.program {
            let programs = self.roles.iter().flat_map(|role| &role.programs);
            check_name("program", name, programs.map(|it| &it.name))?;
            roles.retain(|role| role.program(name).is_some());
        }
        let largest = roles.iter().max_by_key(|role| role.nodes.len());
        let mut nodes = largest.into_iter().flat_map(|role| role.nodes.clone());
        let mut chosen = ChosenNodes::default();
        if has_targets {
            chosen.targets.extend(nodes.next());
        }
        if !step.peers.choices.is_empty() {
            chosen.peers.extend(nodes.next());
        }
        let members = node_names(self.plan.system.nodes());
        self.plan.injections_for_step(step, &chosen, &members, 0).map(drop)
    }
}

/// Reads what follows `by`, and returns the field of the fault that it sets.
fn read_amount(kind: &str, words: &mut Words<'_>) -> Result<(&'static str, Value), String> {
    match kind {
        "clock" => Ok(("shape", json!({ "jump": { "offset_ms": words.offset_ms()? } }))),
        "delay" => Ok(("quality", json!({ "delay_us": words.time_ms()? * 1_000 }))),
        "slow-disk" => Ok(("delay_ms", words.time_ms()?.into())),
        "grow" => Ok(("by", words.integer("the number of nodes")?.into())),
        "loss" => {
            let percent = words.take().and_then(|it| it.strip_suffix('%')?.parse::<u8>().ok());
            let percent = percent
                .filter(|it| *it <= 100)
                .ok_or("give a share of the packets, as in `by 30%`")?;
            Ok(("quality", json!({ "loss_ppm": u32::from(percent) * 10_000 })))
        }
        _ => Err(format!("`{kind}` takes no `by`; set its fields after `with`, as in a plan")),
    }
}

/// Whether a step names the nodes of its fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TargetNeed {
    Required,
    Optional,
    None,
}

impl RunPlan {
    /// Generates a fault of `kind` that hits `node`, if that kind has a target.
    pub(super) fn generate_fault(&self, kind: &str, node: &str, line: u32) -> Fault {
        let target = TargetChoice::Node(node.to_owned());
        let nodes = node_names(self.system.nodes());
        let capabilities = self.system.capabilities();
        let mut rng = generator(self.seed, &format!("step.{line}"));
        let mut rng = FaultRng {
            topology: self.topology.as_ref(),
            intensity: INTENSITY..=INTENSITY,
            aim: Some(target.clone()),
            ..FaultRng::new(&nodes, &capabilities, &mut rng)
        };
        let mut fault = Fault::generate(kind, &mut rng);
        match &mut fault {
            Fault::Power(power) => power.hits = PowerLossScope::One(target),
            Fault::Torn(torn) => torn.hits = PowerLossScope::One(target),
            Fault::Transfer(transfer) => transfer.target = target,
            Fault::Grow(grow) => grow.by = 1,
            Fault::ClientCut(cut) => cut.on = LinkSelector::Clients(target),
            other => {
                if let Some(links) = other.links_mut() {
                    *links = LinkSelector::Around(target);
                }
            }
        }
        fault
    }

    pub(super) fn target_need(&self, step: &FaultStep) -> TargetNeed {
        let mut fault = self.generate_fault(step.kind, "n1", 0);
        let has_own_shape = step.kind == "partition" && !step.settings.is_empty();
        if has_own_shape || !codec::to_json(&fault).contains(r#"{"node":"n1"}"#) {
            TargetNeed::None
        } else if matches!(fault.links_mut(), Some(LinkSelector::Around(_))) {
            TargetNeed::Optional
        } else {
            TargetNeed::Required
        }
    }

    /// Returns the injections that carry out `step` on the `chosen` ones of the current `members`. Their
    /// ids are left to the caller.
    ///
    /// # Errors
    /// If a plan could not have them.
    pub(crate) fn injections_for_step(
        &self,
        step: &FaultStep,
        chosen: &ChosenNodes,
        members: &[String],
        line: u32,
    ) -> Result<Vec<FaultInjection>, String> {
        if let Some(node) = chosen.targets.iter().find(|it| chosen.peers.contains(it)) {
            return Err(format!("{node} is on both sides"));
        }
        let first = chosen.targets.first().map_or("n1", String::as_str);
        let mut fault =
            with_settings(&self.generate_fault(step.kind, first, line), &step.settings)?;
        let initial = node_names(self.system.nodes());
        if let Some(order) = fault.unset_target_order_mut() {
            order.clone_from(&initial);
        }
        let faults = match fault {
            Fault::Partition(_) if !chosen.targets.is_empty() => partitions(step, chosen, members)?,
            // Each node has a fault of its own, so that each can return by itself.
            Fault::Kill(_) | Fault::Pause(_) | Fault::Wipe(_) => {
                let own = |node: &String| {
                    (self.generate_fault(step.kind, node, line), vec![node.clone()])
                };
                chosen.targets.iter().map(own).collect()
            }
            _ => vec![aim_links(fault, step, chosen)],
        };
        let roles = self.system.roles();
        let spares = self.spare_names();
        let layout =
            ClusterLayout { nodes: &initial, spares: &spares, topology: self.topology.as_ref() };
        let mut injections = Vec::new();
        for (fault, nodes) in faults {
            let mut injection = FaultInjection::new(0, self.timing.warm_up_ms, 1, fault);
            injection.program.clone_from(&step.program);
            let info = injection.fault.info();
            let has_links = matches!(info.mechanism, FaultMechanism::Cuts | FaultMechanism::Links);
            if roles.len() > 1 && !has_links && !nodes.is_empty() && can_hit_a_role(info) {
                let own = roles.iter().find(|role| nodes.iter().all(|it| role.contains(it)));
                injection.role = own.map(|role| role.name.clone());
            }
            if !nodes.is_empty() {
                injection.struck = Some(RecordedTargets { nodes, ..RecordedTargets::default() });
            }
            // A plan cannot name the spare nodes, but the run has checked that they have joined.
            if chosen.targets.iter().chain(&chosen.peers).all(|node| initial.contains(node)) {
                injection.validate(self, layout, &roles)?;
            }
            injections.push(injection);
        }
        Ok(injections)
    }
}

/// A fault and its exact targets.
type AimedFault = (Fault, Vec<String>);

pub(super) fn with_settings(fault: &Fault, settings: &Map<String, Value>) -> Result<Fault, String> {
    let mut tagged = codec::to_value(fault);
    let fields = tagged.as_object_mut().and_then(|it| it.values_mut().next()?.as_object_mut());
    let fields = fields.expect("a fault is stored as its kind and a table");
    let mut quality = Map::new();
    for (name, value) in settings {
        if name == "target" || name == "hits" {
            return Err(format!("name the nodes after `{}`, not in `{name}`", fault.kind()));
        }
        // The fields of a link's quality may stand by themselves.
        let is_of_quality = fields.contains_key("quality") && !fields.contains_key(name);
        let table = if is_of_quality { &mut quality } else { &mut *fields };
        table.insert(name.clone(), value.clone());
    }
    if !quality.is_empty() {
        fields.insert("quality".into(), quality.into());
    }
    codec::from_value(&tagged).map_err(|error| error.to_string())
}

fn aim_links(mut fault: Fault, step: &FaultStep, chosen: &ChosenNodes) -> AimedFault {
    let ChosenNodes { targets, peers } = chosen;
    if step.settings.contains_key("on") {
        return (fault, targets.clone());
    }
    let Some(links) = fault.links_mut() else { return (fault, targets.clone()) };
    if targets.is_empty() {
        *links = LinkSelector::Everywhere;
    } else if !peers.is_empty() {
        let outgoing =
            targets.iter().flat_map(|from| peers.iter().map(move |to| DirectedLink::new(from, to)));
        let mut listed = Vec::from_iter(outgoing);
        if step.direction == LinkDirection::Both {
            listed.extend(listed.clone().iter().map(DirectedLink::reversed));
        }
        *links = LinkSelector::Links(listed);
        return (fault, Vec::new());
    }
    (fault, targets.clone())
}

/// Returns the partitions that separate the targets from their peers, in as few shapes as possible.
fn partitions(
    step: &FaultStep,
    chosen: &ChosenNodes,
    members: &[String],
) -> Result<Vec<AimedFault>, String> {
    let partition = |shape| Fault::Partition(PartitionFault { shape });
    let isolate = |node: &String| {
        let target = TargetChoice::Node(node.clone());
        (partition(PartitionShape::IsolateOne { target }), vec![node.clone()])
    };
    let one_way = |from: &[String], to: &[String]| {
        (partition(PartitionShape::OneWay { muted: from.to_vec() }), to.to_vec())
    };
    let targets = &chosen.targets;
    if step.direction == LinkDirection::Isolated {
        return Ok(targets.iter().map(isolate).collect());
    }
    let rest = Vec::from_iter(members.iter().filter(|it| !targets.contains(it)).cloned());
    let peers = if chosen.peers.is_empty() { &rest } else { &chosen.peers };
    if peers.is_empty() {
        return Err("no node is left for the other side; use `isolate`".into());
    }
    if step.direction == LinkDirection::Outgoing {
        return Ok(vec![one_way(targets, peers)]);
    }
    let covers_all = BTreeSet::from_iter(peers) == BTreeSet::from_iter(&rest);
    let mut sides = [targets, peers];
    sides.sort_by_key(|side| side.len());
    Ok(match sides[0].as_slice() {
        [only] if covers_all && sides[0] == targets => vec![isolate(only)],
        smaller if covers_all && smaller.len() == members.len() / 2 => {
            let order = [smaller, sides[1]].concat();
            vec![(partition(PartitionShape::Halves { order }), Vec::new())]
        }
        _ => vec![one_way(targets, peers), one_way(peers, targets)],
    })
}
