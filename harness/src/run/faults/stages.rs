//! Builds the history records for the stages of a fault.

use serde::Serialize;
use serde_json::Value;
use squall_checker::history::mark::{FaultStageEvent, InjectionStage};
use squall_nemeses::{Fault, FaultReceipt};

use crate::run::record::RecorderHandle;
use crate::support::codec;

/// Serialises `data` for a history record.
pub(in crate::run) fn to_json(data: impl Serialize) -> Value {
    codec::to_value(&data)
}

/// A stage that a fault has reached, with the data that the history stores for that stage.
pub(in crate::run) enum StageEvent<'a> {
    Asked(&'a Fault),
    /// The fault was not injected, for the given reason.
    Skipped(String),
    Applied(&'a FaultReceipt),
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
    let bare = |stage| FaultStageEvent {
        id,
        stage,
        asked: None,
        resolved: None,
        probe: None,
        reason: None,
    };
    let stage = match event {
        StageEvent::Asked(fault) => {
            FaultStageEvent { asked: Some(to_json(fault)), ..bare(InjectionStage::Asked) }
        }
        StageEvent::Skipped(why) => {
            FaultStageEvent { reason: Some(why), ..bare(InjectionStage::Skipped) }
        }
        StageEvent::Applied(receipt) => {
            FaultStageEvent { resolved: Some(to_json(receipt)), ..bare(InjectionStage::Applied) }
        }
        StageEvent::Probed(probe) => {
            FaultStageEvent { probe: Some(probe), ..bare(InjectionStage::Probed) }
        }
        StageEvent::HealAsked => bare(InjectionStage::HealAsked),
        StageEvent::Healed(probe) => {
            FaultStageEvent { probe: Some(probe), ..bare(InjectionStage::Healed) }
        }
    };
    history.record_fault(kind, stage);
}
