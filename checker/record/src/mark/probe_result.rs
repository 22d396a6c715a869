//! A typed view of the evidence that a fault took effect, or that it was healed.

use std::iter::once;

use serde::Serialize;
use serde_json::Value;

/// The result of a probe. One that tested several nodes has a result for each in `proofs`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct ProbeResult(Value);

impl From<Value> for ProbeResult {
    fn from(json: Value) -> ProbeResult {
        ProbeResult(json)
    }
}

/// Counts of the unsynced data that power failures removed from the nodes' disks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct UnsyncedDataLoss {
    /// Number of sectors that were written but not durable.
    pub sectors: u64,
    /// Number of unsynced directory changes that were lost: entries that had been created, changed
    /// or removed.
    pub names: u64,
}

impl UnsyncedDataLoss {
    /// Returns whether nothing was lost.
    pub fn is_zero(&self) -> bool {
        *self == UnsyncedDataLoss::default()
    }

    /// Adds every object named `lost` in `probe`, however deeply nested.
    fn add_all_in(&mut self, probe: &Value) {
        let number = |name: &str| probe["lost"][name].as_u64().unwrap_or(0);
        self.sectors = self.sectors.saturating_add(number("sectors"));
        self.names = self.names.saturating_add(number("names"));
        let fields = probe.as_object().into_iter().flat_map(|it| it.values());
        for child in fields.chain(probe.as_array().into_iter().flatten()) {
            self.add_all_in(child);
        }
    }
}

impl ProbeResult {
    /// Returns whether the probe saw what it expected. Anything but `"ok": true` proves nothing.
    pub fn is_ok(&self) -> bool {
        self.0["ok"] == true
    }

    /// Returns the store's response to the request that was to inject the fault.
    pub fn response_to_request(&self) -> Option<&str> {
        self.0["request"].as_str()
    }

    /// Returns the first answer of the store or of a command that is a failure.
    pub fn failed_answer(&self) -> Option<&str> {
        first_failed_answer(once(&self.0).chain(self.proofs()))
    }

    /// Like [`ProbeResult::failed_answer`], among the results for single nodes.
    pub fn failed_answer_of_node(&self) -> Option<&str> {
        first_failed_answer(self.proofs())
    }

    /// Returns whether a clock fault was verified by another process that shares the node's clock.
    pub fn is_by_proxy(&self) -> bool {
        once(&self.0).chain(self.proofs()).any(|proof| proof["clock"]["by"] == "proxy")
    }

    /// Returns the data that a power failure destroyed on all of its nodes.
    pub fn unsynced_loss(&self) -> UnsyncedDataLoss {
        let mut total = UnsyncedDataLoss::default();
        total.add_all_in(&self.0);
        total
    }

    /// Describes the result as `name value` pairs, leaving out the parts that succeeded.
    pub fn describe(&self) -> String {
        describe_probe(&self.0)
    }

    pub(crate) fn answer(&self) -> Option<&str> {
        self.0["answered"]["said"].as_str()
    }

    pub(crate) fn first_answer(&self) -> Option<&str> {
        self.proofs().next().unwrap_or(&self.0)["answered"]["said"].as_str()
    }

    fn proofs(&self) -> impl Iterator<Item = &Value> {
        self.0["proofs"].as_array().into_iter().flatten()
    }
}

fn first_failed_answer<'a>(proofs: impl Iterator<Item = &'a Value>) -> Option<&'a str> {
    let mut answers = proofs.map(|proof| &proof["answered"]);
    answers.find(|answer| answer["ok"] == false)?["said"].as_str()
}

fn describe_probe(probe: &Value) -> String {
    let parts: Vec<String> = match probe {
        Value::String(text) => return text.clone(),
        Value::Array(items) => {
            items.iter().filter(|item| item["ok"] != true).map(describe_probe).collect()
        }
        Value::Object(fields) => fields
            .iter()
            .filter(|(name, _)| *name != "ok")
            .map(|(name, value)| format!("{name} {}", describe_probe(value)))
            .collect(),
        other => return other.to_string(),
    };
    parts.join(", ")
}
