//! Builds the history records for the stages of a fault.

use serde::Serialize;
use serde_json::Value;
use squall_checker::history::mark::{FaultStage, Stage};
use squall_nemeses::{Fault, Receipt};

use crate::codec;
use crate::run::record::RecorderHandle;

/// Serialises `data` for a history record.
pub(in crate::run) fn value(data: impl Serialize) -> Value {
    codec::value(&data)
}

/// A stage that a fault has reached, with the data that the history stores for that stage.
pub(in crate::run) enum StageEvent<'a> {
    Asked(&'a Fault),
    /// The fault was not injected, for the given reason.
    Skipped(String),
    Applied(&'a Receipt),
    /// The result of the probe that verifies the injection.
    Probed(Value),
    HealAsked,
    /// The result of the probe that verifies the heal.
    Healed(Value),
}

/// Records in the history that the fault with the given id and kind has reached a stage.
pub(in crate::run) fn record_stage(
    history: &RecorderHandle,
    id: u64,
    kind: &str,
    event: StageEvent<'_>,
) {
    let bare =
        |stage| FaultStage { id, stage, asked: None, resolved: None, probe: None, reason: None };
    let stage = match event {
        StageEvent::Asked(fault) => FaultStage { asked: Some(value(fault)), ..bare(Stage::Asked) },
        StageEvent::Skipped(why) => FaultStage { reason: Some(why), ..bare(Stage::Skipped) },
        StageEvent::Applied(receipt) => {
            FaultStage { resolved: Some(value(receipt)), ..bare(Stage::Applied) }
        }
        StageEvent::Probed(probe) => FaultStage { probe: Some(probe), ..bare(Stage::Probed) },
        StageEvent::HealAsked => bare(Stage::HealAsked),
        StageEvent::Healed(probe) => FaultStage { probe: Some(probe), ..bare(Stage::Healed) },
    };
    history.fault(kind, stage);
}
