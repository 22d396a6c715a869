//! Defines user-defined faults, which are injected and healed by running commands.
//!
//! This crate never sees the commands, only the fault names. The code that reads the cluster file
//! must register each name with [`register_user_fault`] first.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::behaviour::{FaultBehaviour, FaultContext};
use super::resolve::exclude_down_or_paused;
use super::{Fault, FaultInfo, FaultMechanism, ResolvedFault};
use crate::target::{FaultSkipReason, TargetChoice};
use crate::world::DesiredState;

/// Runs a user-defined command to inject a fault, and a second command to heal it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Command")]
pub struct CommandFault {
    /// The fault's name in the cluster file.
    pub name: String,
    /// The target nodes; omitted for a fault that affects the cluster as a whole.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<TargetChoice>,
}

/// A registered user-defined fault kind.
#[derive(Clone, Copy)]
struct UserFaultKind {
    info: &'static FaultInfo,
    is_per_node: bool,
}

/// Registry of user-defined fault kinds. Entries are leaked, which is bounded by the number that
/// cluster files define.
static USER_FAULTS: Mutex<BTreeMap<&str, UserFaultKind>> = Mutex::new(BTreeMap::new());

fn lock_user_faults() -> MutexGuard<'static, BTreeMap<&'static str, UserFaultKind>> {
    USER_FAULTS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Registers a user-defined fault kind. If `is_per_node`, its commands run for each target node
/// rather than once for the cluster.
pub fn register_user_fault(name: &str, is_per_node: bool) -> &'static FaultInfo {
    let mut registry = lock_user_faults();
    if let Some(known) = registry.get_mut(name) {
        known.is_per_node = is_per_node;
        return known.info;
    }
    let info: &'static FaultInfo = Box::leak(Box::new(FaultInfo {
        name: Box::leak(name.to_owned().into_boxed_str()),
        about: "run a command from the cluster file to inject a fault, and a second command to heal \
             it",
        needs: &[],
        nodes_min: 1,
        mechanism: FaultMechanism::Commands,
        // A function pointer cannot capture the name; `Fault::generate` supplies it.
        draw: |rng| {
            Fault::Command(CommandFault {
                name: String::new(),
                target: Some(rng.random_target_node()),
            })
        },
    }));
    registry.insert(info.name, UserFaultKind { info, is_per_node });
    info
}

/// Returns the user-defined fault kind called `name`, or `None` if it is not registered.
#[must_use]
pub fn find_user_fault(name: &str) -> Option<&'static FaultInfo> {
    lock_user_faults().get(name).map(|known| known.info)
}

/// Generates a fault of the user-defined kind `name`, or `None` if that kind is not registered. A
/// random target is drawn even if the kind needs none, so that every kind consumes the same random
/// numbers.
pub(super) fn generate_user_fault(name: &str, rng: &mut super::FaultRng<'_>) -> Option<Fault> {
    let is_per_node = lock_user_faults().get(name)?.is_per_node;
    let node = rng.random_target_node();
    let target = is_per_node.then_some(node);
    Some(Fault::Command(CommandFault { name: name.to_owned(), target }))
}

impl FaultBehaviour for CommandFault {
    fn info(&self) -> &'static FaultInfo {
        find_user_fault(&self.name)
            .unwrap_or_else(|| register_user_fault(&self.name, self.target.is_some()))
    }

    fn target(&self) -> Option<&TargetChoice> {
        self.target.as_ref()
    }

    fn target_mut(&mut self) -> Option<&mut TargetChoice> {
        self.target.as_mut()
    }

    fn resolve(&self, context: &FaultContext<'_>) -> Result<ResolvedFault, FaultSkipReason> {
        let entry = |node: &str| (self.name.clone(), node.to_owned());
        let is_active = |node: &str| context.now.commands.contains(&entry(node));
        let (nodes, key) = match &self.target {
            None if is_active("") => {
                return Err(FaultSkipReason("this fault is already active".into()));
            }
            None => (Vec::new(), None),
            Some(target) => {
                let ineligible = |node: &str| {
                    exclude_down_or_paused(context.now)(node)
                        .or_else(|| is_active(node).then_some("already targeted by this fault"))
                };
                (target.resolve(context, ineligible)?, target.targeted_key_placement(context.roles))
            }
        };
        let mut state = DesiredState::default();
        match nodes.as_slice() {
            [] => drop(state.commands.insert(entry(""))),
            nodes => state.commands.extend(nodes.iter().map(|node| entry(node))),
        }
        Ok(ResolvedFault { nodes, key, state })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::target::ObservedRoles;

    fn nodes() -> Vec<String> {
        ["n1", "n2"].map(String::from).to_vec()
    }

    #[test]
    fn per_node_fault_skips_nodes_where_it_is_active() {
        register_user_fault("vacuum", true);
        let (nodes, roles) = (nodes(), ObservedRoles::default());
        let any = TargetChoice::Any { order: nodes.clone() };
        let fault = Fault::Command(CommandFault { name: "vacuum".into(), target: Some(any) });
        assert_eq!((fault.kind(), fault.mechanism()), ("vacuum", FaultMechanism::Commands));
        let first = fault.resolve(&nodes, &DesiredState::default(), &roles).unwrap();
        assert_eq!(first.nodes, ["n1"]);
        let second = fault.resolve(&nodes, &first.state, &roles).unwrap();
        assert_eq!(second.nodes, ["n2"]);
    }

    #[test]
    fn cluster_wide_fault_begins_and_ends_without_a_target() {
        register_user_fault("fail-over", false);
        let fault = Fault::Command(CommandFault { name: "fail-over".into(), target: None });
        let (nodes, roles) = (nodes(), ObservedRoles::default());
        let hit = fault.resolve(&nodes, &DesiredState::default(), &roles).unwrap();
        assert!(hit.nodes.is_empty());
        assert!(fault.resolve(&nodes, &hit.state, &roles).is_err(), "it is in force");
        let begun = [("fail-over".to_owned(), String::new())].into();
        let change = hit.state.change_from(&DesiredState::default());
        assert_eq!((&change.begin, change.end.len()), (&begun, 0));
        assert_eq!(DesiredState::default().change_from(&hit.state).end, begun);
    }

    #[test]
    fn json_round_trips_name_and_target() {
        let text = r#"{"command":{"name":"compact","target":"leader"}}"#;
        let fault: Fault = serde_json::from_str(text).unwrap();
        assert_eq!(fault.kind(), "compact");
        assert_eq!(serde_json::to_string(&fault).unwrap(), text);
        let whole: Fault = serde_json::from_str(r#"{"command":{"name":"compact"}}"#).unwrap();
        assert!(matches!(whole, Fault::Command(CommandFault { target: None, .. })));
    }
}
