//! Reads the record of an upgrade: its stages, and whether the store served while each node was
//! down. The verdict, the reports and the release gate all use it.

use serde::{Deserialize, Serialize};

use crate::escape::printable;
use crate::history::History;
use crate::history::mark::{HarnessEvent, UpgradeEvent, UpgradeOutage};

/// The hint for a stop that had to be forced.
pub const FORCED_STOP_REMEDY: &str =
    "set `stop_signal` or a longer `stop_grace_period` in the cluster file";

/// Maximum length of a recorded name or reason, in characters.
const TEXT_CHARS_MAX: usize = 300;

/// Says how a cluster file declares that its store need not serve in `outage`.
pub fn describe_outage_limits(outage: &UpgradeOutage) -> String {
    let stage = if outage.stage == "rolled-back" { &outage.stage } else { "mixed" };
    let limit = describe_stage_limit(stage).unwrap_or_default();
    format!(
        "{limit}; if an old node cannot follow a new leader, add `upgrade.followers_first = true`"
    )
}

/// A planned stage of an upgrade.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedStage {
    /// One of `old`, `mixed`, `new` and `rolled-back`.
    pub name: String,
    /// When it began, if it did.
    pub began_ns: Option<u64>,
    /// Whether it acknowledged writes and read everything.
    pub is_verified: bool,
    /// Why it did not, if that is known.
    pub failure: Option<String>,
}

/// All that a history says about its upgrade.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpgradeRecord {
    /// The kind of upgrade, such as `calm`.
    pub variant: String,
    /// The planned stages, in order.
    pub stages: Vec<RecordedStage>,
    /// The faults from this id on belong to the upgrade, and not to the plan's schedule.
    pub first_fault: u64,
    /// When the faults of the plan's schedule began.
    pub faults_began_ns: Option<u64>,
    /// The outages of single nodes. A run without a client has none.
    pub outages: Vec<UpgradeOutage>,
    /// What the variant aimed at, but did not reach.
    pub untested: Vec<String>,
    /// Describes each clean stop that ended with a kill.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub forced_stops: Vec<String>,
}

impl UpgradeRecord {
    /// Returns `None` if the run had no staged upgrade, or ended before its first stage.
    pub fn from_history(history: &History) -> Option<UpgradeRecord> {
        let mut events = history.events().filter_map(|(time_ns, event)| match event {
            HarnessEvent::Upgrade(event) => Some((time_ns, event.clone())),
            _ => None,
        });
        let (_, UpgradeEvent::Planned { variant, stages, first_fault }) = events.next()? else {
            return None;
        };
        let text = |text: String| printable(&text, TEXT_CHARS_MAX);
        let stage = |name| RecordedStage { name: text(name), ..RecordedStage::default() };
        let (variant, stages) = (text(variant), stages.into_iter().map(stage).collect());
        let mut record = UpgradeRecord { variant, stages, first_fault, ..Default::default() };
        for (time_ns, event) in events {
            // A stage begins only when all earlier ones are verified.
            match (event, record.stages.iter_mut().find(|it| !it.is_verified)) {
                (UpgradeEvent::StageBegan { .. }, Some(it)) => it.began_ns = Some(time_ns),
                (UpgradeEvent::StageVerified { stage }, Some(it)) => {
                    it.is_verified = it.began_ns.is_some() && it.name == stage;
                }
                (UpgradeEvent::StageFailed { reason, .. }, Some(it)) => {
                    it.failure = Some(text(reason));
                }
                (UpgradeEvent::FaultsBegan, _) => record.faults_began_ns = Some(time_ns),
                (UpgradeEvent::Outage(it), stage) => {
                    let stage = stage.map(|it| it.name.clone()).unwrap_or_default();
                    record.outages.push(UpgradeOutage { node: text(it.node), stage, ..it });
                }
                (UpgradeEvent::Untested { what }, _) => record.untested.push(text(what)),
                (UpgradeEvent::StopForced { node, signal, waited_ms }, _) => {
                    let waited_s = waited_ms as f64 / 1e3;
                    record.forced_stops.push(text(format!(
                        "{node} was killed, as it still ran {waited_s} s after {signal}"
                    )));
                }
                _ => {}
            }
        }
        Some(record)
    }

    /// Returns the last stage that had begun by `time_ns`.
    pub fn stage_at(&self, time_ns: u64) -> Option<&RecordedStage> {
        self.stages.iter().rfind(|stage| stage.began_ns.is_some_and(|it| it <= time_ns))
    }

    /// Names the first stop that had to be forced, and counts the others.
    pub fn describe_forced_stops(&self) -> Option<String> {
        let first = self.forced_stops.first()?;
        Some(match self.forced_stops.len() {
            1 => format!("a stop was forced: {first}"),
            n => format!("{n} stops were forced; first, {first}"),
        })
    }

    /// Names the first stage that is not verified, and those after it.
    pub fn describe_unverified(&self) -> Option<String> {
        let mut stages = self.stages.iter().skip_while(|stage| stage.is_verified);
        let first = stages.next()?;
        let why = first.failure.as_deref().unwrap_or("the run ended first");
        let later = stages.map(|stage| format!("`{}`", stage.name)).collect::<Vec<_>>().join(", ");
        let later = if later.is_empty() { later } else { format!("; not reached: {later}") };
        Some(format!("the upgrade's stage `{}` was not verified: {why}{later}", first.name))
    }
}

/// Says how a cluster file declares that its store does not support `stage`.
pub fn describe_stage_limit(stage: &str) -> Option<String> {
    let (what, field) = match stage {
        "mixed" => ("mixed versions", "mixed"),
        "rolled-back" => ("a rollback", "rollback"),
        _ => return None,
    };
    Some(format!(
        "if the store does not support {what}, add `upgrade.{field} = false` at the top of the \
         cluster file"
    ))
}
