//! The stages of a fault injection, which the process `nemesis` records.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// One lifecycle stage of a fault injection. It is the `value` of a `nemesis` event whose `f` is
/// the fault kind.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FaultStageEvent {
    /// The injection's number in the run's fault schedule. All stages of one injection share it.
    pub id: u64,
    /// The stage that the injection has reached.
    pub stage: InjectionStage,
    /// The fault as requested by the plan.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub asked: Option<Value>,
    /// The fault as it was actually injected. A role such as "leader" is replaced by a node name, a
    /// partition by the pairs of nodes that it separates, and the injection back end is added.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resolved: Option<Value>,
    /// The probe's result: `{"ok": true, …}` or `{"ok": false, …}`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probe: Option<Value>,
    /// Why the injection was skipped or failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// A step in the life of one fault injection. The fault is never active before `Asked` or after
/// `Healed`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum InjectionStage {
    /// The nemesis has requested the fault, which may not be active yet.
    Asked,
    /// The injection mechanism reports that the fault is active.
    Applied,
    /// The probe checked whether the fault has an effect.
    Probed,
    /// The nemesis starts to heal the fault.
    HealAsked,
    /// The heal has finished, and a probe has checked whether the fault is gone.
    Healed,
    /// The fault was not injected, for example because its target was already down; see `reason`.
    Skipped,
}

/// The part of the cluster at which a fault was aimed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FaultScope {
    /// The role from which the targets were chosen.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// The program that the fault hit, if not the whole node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub program: Option<String>,
    /// The group whose leader the fault looked for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// The roles from which a partition separated `role`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub cut_from: Vec<String>,
}

impl FaultScope {
    /// Returns the name of the first field that is set, or `None` for the whole cluster.
    pub fn first_field(&self) -> Option<&'static str> {
        let fields = [
            ("role", self.role.is_some()),
            ("program", self.program.is_some()),
            ("group", self.group.is_some()),
            ("cut_from", !self.cut_from.is_empty()),
        ];
        fields.into_iter().find_map(|(name, is_set)| is_set.then_some(name))
    }
}
