//! Defines user-defined faults, which are injected and healed by running commands.
//!
//! This crate never sees the commands, only the fault names. The code that reads the cluster file
//! must register each name with [`define`] first.

use std::sync::{Mutex, MutexGuard, PoisonError};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::family::{Family, Scene};
use super::settle::unless_down_or_paused;
use super::{Fault, FaultInfo, Mechanism, Resolved};
use crate::target::{Skipped, TargetChoice};
use crate::world::State;

/// Runs a user-defined command to inject a fault, and a second command to heal it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Command {
    /// The fault's name in the cluster file.
    pub name: String,
    /// The target nodes; omitted for a fault that affects the cluster as a whole.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<TargetChoice>,
}

/// A registered user-defined fault kind.
#[derive(Clone, Copy)]
struct Own {
    info: &'static FaultInfo,
    is_of_nodes: bool,
}

/// Registry of user-defined fault kinds. Entries are leaked, which is bounded by the number that
/// cluster files define.
static OWN: Mutex<Vec<Own>> = Mutex::new(Vec::new());

fn own() -> MutexGuard<'static, Vec<Own>> {
    OWN.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Registers a user-defined fault kind. If `is_per_node`, its commands run for each target node
/// rather than once for the cluster.
pub fn define(name: &str, is_of_nodes: bool) -> &'static FaultInfo {
    let mut own = own();
    if let Some(known) = own.iter_mut().find(|known| known.info.name == name) {
        known.is_of_nodes = is_of_nodes;
        return known.info;
    }
    let info: &'static FaultInfo = Box::leak(Box::new(FaultInfo {
        name: Box::leak(name.to_owned().into_boxed_str()),
        about: "run a command from the cluster file to inject a fault, and a second command to heal \
             it",
        needs: &[],
        nodes_min: 1,
        mechanism: Mechanism::Commands,
        // A function pointer cannot capture the name; `Fault::generate` supplies it.
        draw: |dice| Fault::Command(Command { name: String::new(), target: Some(dice.target()) }),
    }));
    own.push(Own { info, is_of_nodes });
    info
}

/// Returns the user-defined fault kind called `name`, or `None` if it is not registered.
#[must_use]
pub fn defined(name: &str) -> Option<&'static FaultInfo> {
    own().iter().find(|known| known.info.name == name).map(|known| known.info)
}

/// Generates a fault of a registered kind. It always samples a target, so that all kinds advance
/// the RNG equally.
pub(super) fn draw(name: &str, dice: &mut super::Dice<'_>) -> Option<Fault> {
    let is_of_nodes = own().iter().find(|known| known.info.name == name)?.is_of_nodes;
    let target = Some(dice.target()).filter(|_| is_of_nodes);
    Some(Fault::Command(Command { name: name.to_owned(), target }))
}

impl Family for Command {
    fn info(&self) -> &'static FaultInfo {
        defined(&self.name).unwrap_or_else(|| define(&self.name, self.target.is_some()))
    }

    fn target(&self) -> Option<&TargetChoice> {
        self.target.as_ref()
    }

    fn target_mut(&mut self) -> Option<&mut TargetChoice> {
        self.target.as_mut()
    }

    fn resolve(&self, scene: &Scene<'_>) -> Result<Resolved, Skipped> {
        let begun = |node: &str| (self.name.clone(), node.to_owned());
        let is_begun = |node: &str| scene.now.commands.contains(&begun(node));
        let (nodes, key) = match &self.target {
            None if is_begun("") => return Err(Skipped("this fault is already active".into())),
            None => (Vec::new(), None),
            Some(target) => {
                let unfit = |node: &str| {
                    unless_down_or_paused(scene.now)(node)
                        .or_else(|| is_begun(node).then_some("already targeted by this fault"))
                };
                (target.settle(scene, unfit)?, target.key(scene.roles))
            }
        };
        let mut state = State::default();
        match nodes.as_slice() {
            [] => drop(state.commands.insert(begun(""))),
            nodes => state.commands.extend(nodes.iter().map(|node| begun(node))),
        }
        Ok(Resolved { nodes, key, state })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::target::Roles;

    fn nodes() -> Vec<String> {
        ["n1", "n2"].map(String::from).to_vec()
    }

    #[test]
    fn a_fault_of_a_node_hits_it_once_at_a_time() {
        define("vacuum", true);
        let (nodes, roles) = (nodes(), Roles::default());
        let any = TargetChoice::Any { order: nodes.clone() };
        let fault = Fault::Command(Command { name: "vacuum".into(), target: Some(any) });
        assert_eq!((fault.kind(), fault.mechanism()), ("vacuum", Mechanism::Commands));
        let first = fault.resolve(&nodes, &State::default(), &roles).unwrap();
        assert_eq!(first.nodes, ["n1"]);
        let second = fault.resolve(&nodes, &first.state, &roles).unwrap();
        assert_eq!(second.nodes, ["n2"]);
    }

    #[test]
    fn a_fault_of_the_cluster_names_no_node_and_is_begun_and_ended_by_the_change() {
        define("fail-over", false);
        let fault = Fault::Command(Command { name: "fail-over".into(), target: None });
        let (nodes, roles) = (nodes(), Roles::default());
        let hit = fault.resolve(&nodes, &State::default(), &roles).unwrap();
        assert!(hit.nodes.is_empty());
        assert!(fault.resolve(&nodes, &hit.state, &roles).is_err(), "it is in force");
        let begun = [("fail-over".to_owned(), String::new())].into();
        let change = hit.state.change_from(&State::default());
        assert_eq!((&change.begin, change.end.len()), (&begun, 0));
        assert_eq!(State::default().change_from(&hit.state).end, begun);
    }

    #[test]
    fn its_text_holds_the_name_and_whom_it_hits() {
        let text = r#"{"command":{"name":"compact","target":"leader"}}"#;
        let fault: Fault = serde_json::from_str(text).unwrap();
        assert_eq!(fault.kind(), "compact");
        assert_eq!(serde_json::to_string(&fault).unwrap(), text);
        let whole: Fault = serde_json::from_str(r#"{"command":{"name":"compact"}}"#).unwrap();
        assert!(matches!(whole, Fault::Command(Command { target: None, .. })));
    }
}
