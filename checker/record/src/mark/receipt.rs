//! Typed views of a fault as it was planned and as it was injected.
//!
//! The crate `squall-nemeses` defines the full forms, which differ for each kind of fault. Reports
//! write them back whole, so the views keep the JSON.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{FaultEffect, FaultScope};

/// A fault as the plan requested it: an object whose only key is its kind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct FaultRequest(Value);

impl From<Value> for FaultRequest {
    fn from(json: Value) -> FaultRequest {
        FaultRequest(json)
    }
}

/// How a clock fault moves a clock.
#[derive(Debug, Clone, Copy, PartialEq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ClockMovement {
    /// The clock stands still.
    Freeze,
    /// The clock runs too fast or too slowly.
    Drift {
        /// The error in parts per million.
        ppm: f64,
    },
    /// The clock jumps back and forth.
    Strobe {
        /// The length of each jump.
        offset_ms: f64,
    },
    /// The clock jumps once.
    Jump {
        /// The length of the jump.
        offset_ms: f64,
    },
}

impl FaultRequest {
    /// Returns the stored form, for the harness to parse into a `Fault`.
    pub fn as_json(&self) -> &Value {
        &self.0
    }

    /// Returns the name of the shape or failure domain of a fault of this `kind`.
    pub fn shape(&self, kind: &str) -> Option<&str> {
        let shape = ["shape", "on", "domain"].iter().find_map(|name| self.0[kind].get(name))?;
        // A shape with parameters is an object whose only key is the shape's name.
        shape.as_str().or_else(|| shape.as_object()?.keys().next().map(String::as_str))
    }

    /// Returns the number of the spine switch that a fault of this `kind` hits.
    pub fn spine(&self, kind: &str) -> Option<u64> {
        self.0[kind]["spine"].as_u64()
    }

    /// Returns the number of links that a fault of this `kind` lists.
    pub fn n_links(&self, kind: &str) -> Option<usize> {
        Some(self.0[kind]["links"].as_object()?.len())
    }

    /// Returns whether the fault has a shape that cuts nodes off from all others.
    pub fn isolates(&self) -> bool {
        self.0.to_string().contains("\"isolate-")
    }

    /// Returns how a clock fault moves the clock.
    pub fn clock_movement(&self) -> Option<ClockMovement> {
        ClockMovement::deserialize(&self.0["clock"]["shape"]).ok()
    }
}

/// A fault as it was injected: its targets, and how it was applied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct Receipt(Value);

impl From<Value> for Receipt {
    fn from(json: Value) -> Receipt {
        Receipt(json)
    }
}

/// The event at which a fault was injected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FiringEvent<'a> {
    /// The description of the event, such as `sync of log`.
    pub event: &'a str,
    /// The node on which it occurred.
    pub node: Option<&'a str>,
    /// Whether the node waited until the fault was in place.
    pub was_held: bool,
}

impl Receipt {
    /// Returns the stored form, for the harness to parse into a `FaultReceipt`.
    pub fn as_json(&self) -> &Value {
        &self.0
    }

    /// Returns what the fault did to which nodes.
    pub fn effect(&self) -> FaultEffect<'_> {
        FaultEffect::from_json(&self.0)
    }

    /// Returns the mechanism that injected the fault, such as `sigkill` or `nftables`.
    pub fn back_end(&self) -> Option<&str> {
        self.0["back_end"].as_str()
    }

    /// Returns the sentence that says which version a restarted node changed to.
    pub fn version_change(&self) -> Option<&str> {
        self.0["says"].as_str()
    }

    /// Returns how long an intermittent fault stays on each time.
    pub fn on_ms(&self) -> Option<u64> {
        self.0["beat"]["on_ms"].as_u64()
    }

    /// Returns the event that triggered the fault.
    pub fn trigger(&self) -> Option<FiringEvent<'_>> {
        let trigger = &self.0["trigger"];
        Some(FiringEvent {
            event: trigger["event"].as_str()?,
            node: trigger["node"].as_str(),
            was_held: trigger["held"] != false,
        })
    }

    /// Returns the nodes that a membership fault added.
    pub fn joined(&self) -> Vec<&str> {
        Vec::deserialize(&self.resolved()["state"]["joined"]).unwrap_or_default()
    }

    /// Returns the nodes that a membership fault removed.
    pub fn removed(&self) -> Vec<&str> {
        Vec::deserialize(&self.resolved()["state"]["removed"]).unwrap_or_default()
    }

    /// Returns whether the fault ran commands of the user.
    pub fn has_commands(&self) -> bool {
        self.resolved()["state"].get("commands").is_some()
    }

    /// Returns the targets and the state as words, such as `node n3 pairs n1 n2`.
    pub fn describe(&self) -> String {
        flatten_json(self.resolved())
    }

    /// Returns the scope that [`Receipt::set_scope`] added.
    pub fn scope(&self) -> FaultScope {
        FaultScope::deserialize(&self.0["scope"]).unwrap_or_default()
    }

    /// Adds the part of the cluster that the fault hit, for a report.
    pub fn set_scope(&mut self, scope: &FaultScope) {
        self.insert("scope", serde_json::to_value(scope).unwrap_or_default());
    }

    /// Returns whether [`Receipt::mark_unverified`] was called.
    pub fn is_unverified(&self) -> bool {
        self.0["verified"] == false
    }

    /// Notes for a report that only the fault's own command says that it took effect.
    pub fn mark_unverified(&mut self) {
        self.insert("verified", false.into());
    }

    fn insert(&mut self, name: &str, value: Value) {
        if let Value::Object(fields) = &mut self.0 {
            fields.insert(name.to_owned(), value);
        }
    }

    fn resolved(&self) -> &Value {
        crate::stored::resolved_part(&self.0)
    }
}

/// Formats JSON without punctuation: `{"node":"n3","pairs":[["n1","n2"]]}` becomes
/// `node n3 pairs n1 n2`.
fn flatten_json(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::Bool(truth) => truth.to_string(),
        Value::Number(number) => number.to_string(),
        Value::String(text) => text.clone(),
        Value::Array(values) => values.iter().map(flatten_json).collect::<Vec<_>>().join(" "),
        Value::Object(fields) => fields
            .iter()
            .map(|(name, value)| format!("{name} {}", flatten_json(value)))
            .collect::<Vec<_>>()
            .join(" "),
    }
}
