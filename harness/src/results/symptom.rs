//! The symptom of a violation: the shape of the anomaly, and the kind of fault that it needs.
//! Symptoms tell apart bugs that violate the same rule.
//!
//! One violation rarely settles either question. A stale read during a partition may need the
//! network, or may be a race that needs no fault. The symptom of a run therefore lists every
//! candidate, the most likely first, and a campaign settles the need by experiment.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use strum::{Display, EnumString};

/// What the clients observed. The names are stored, so they must not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Display, EnumString)]
pub(crate) enum AnomalyShape {
    #[strum(serialize = "lost write")]
    LostWrite,
    #[strum(serialize = "stale read")]
    StaleRead,
    /// Two compare-and-sets replaced the same value.
    #[strum(serialize = "lost update")]
    LostUpdate,
    /// A read returned a value that no client had written to the key.
    #[strum(serialize = "unwritten value")]
    UnwrittenValue,
    /// A write that was reported as failed took effect.
    #[strum(serialize = "aborted read")]
    AbortedRead,
    #[strum(serialize = "wrong result")]
    WrongResult,
}

/// The kind of fault without which a violation does not occur. The names are stored, so they must
/// not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Display, EnumString)]
pub(crate) enum FaultNeed {
    #[strum(serialize = "no fault")]
    Nothing,
    #[strum(serialize = "a disk fault")]
    Disk,
    #[strum(serialize = "a crash")]
    Crash,
    #[strum(serialize = "a network fault")]
    Network,
    #[strum(serialize = "a pause")]
    Pause,
    #[strum(serialize = "a clock fault")]
    Clock,
    #[strum(serialize = "a reconfiguration")]
    Reconfiguration,
    #[strum(serialize = "another fault")]
    Other,
}

impl FaultNeed {
    /// Returns what a violation may need if a fault of this kind caused it. A power failure is also
    /// a crash, and a paused node is also unreachable.
    pub(crate) fn candidates_for(fault_kind: &str) -> &'static [FaultNeed] {
        use FaultNeed::{Clock, Crash, Disk, Network, Other, Pause, Reconfiguration};
        use squall_nemeses::FaultMechanism as Mechanism;
        let Ok(info) = crate::support::parse::fault::fault_info(fault_kind) else {
            return &[Other];
        };
        match (info.mechanism, fault_kind) {
            (Mechanism::Life, _) | (Mechanism::Limits, "memory") => &[Crash],
            (Mechanism::Motion, _)
            | (Mechanism::Limits, "cpu")
            | (Mechanism::Disks, "slow-disk" | "disk-rate") => &[Pause, Network, Crash],
            (Mechanism::Disks, _) => &[Disk, Crash],
            (Mechanism::Cuts | Mechanism::Links | Mechanism::Balancer, _) => &[Network],
            (Mechanism::Certificates | Mechanism::Gates, _) => &[Network, Crash],
            (Mechanism::Clocks, _) => &[Clock],
            (Mechanism::System, _) => &[Reconfiguration, Network, Crash],
            _ => &[Other],
        }
    }
}

/// The candidates for a violation's shape and need, each with the most likely first.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(crate) struct Symptom {
    /// Empty if the failure's kind names the anomaly.
    pub(crate) shapes: Vec<AnomalyShape>,
    /// Empty in the name of a failure whose need is not settled.
    pub(crate) needs: Vec<FaultNeed>,
}

impl Symptom {
    /// Returns the candidates that both symptoms have, or `None` if they must be different bugs.
    pub(crate) fn intersect(&self, other: &Symptom) -> Option<Symptom> {
        let needs = common(&self.needs, &other.needs)?;
        Some(Symptom { shapes: self.common_shapes(other)?, needs })
    }

    /// Returns the shapes that both symptoms may have, or `None` if their shapes differ.
    pub(crate) fn common_shapes(&self, other: &Symptom) -> Option<Vec<AnomalyShape>> {
        common(&self.shapes, &other.shapes)
    }

    /// Returns whether this symptom has no shape that `other` lacks.
    pub(crate) fn has_shapes_within(&self, other: &Symptom) -> bool {
        self.shapes.iter().all(|shape| other.shapes.contains(shape))
    }

    /// Returns the first shape. One violation often cannot tell a lost write from a stale read, so
    /// those two stay together.
    pub(crate) fn likeliest_shapes(&self) -> Vec<AnomalyShape> {
        let missed_write = [AnomalyShape::LostWrite, AnomalyShape::StaleRead];
        match self.shapes.first() {
            Some(shape) if !missed_write.contains(shape) => vec![*shape],
            _ => missed_write.into_iter().filter(|shape| self.shapes.contains(shape)).collect(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.shapes.is_empty() && self.needs.is_empty()
    }
}

/// Returns the candidates of both lists, or `None` if there are none. An empty list fits any other.
fn common<T: PartialEq + Copy>(one: &[T], other: &[T]) -> Option<Vec<T>> {
    if one.is_empty() || other.is_empty() {
        return Some([one, other].concat());
    }
    let both: Vec<T> = one.iter().copied().filter(|item| other.contains(item)).collect();
    (!both.is_empty()).then_some(both)
}

impl fmt::Display for Symptom {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fn alternatives(all: &[impl ToString]) -> String {
            all.iter().map(ToString::to_string).collect::<Vec<_>>().join(" or ")
        }
        let shapes = (!self.shapes.is_empty()).then(|| alternatives(&self.shapes));
        let needs =
            (!self.needs.is_empty()).then(|| format!("needs {}", alternatives(&self.needs)));
        formatter.write_str(&Vec::from_iter(shapes.into_iter().chain(needs)).join("; "))
    }
}

impl FromStr for Symptom {
    type Err = strum::ParseError;

    fn from_str(text: &str) -> Result<Symptom, strum::ParseError> {
        let Some((shapes, needs)) = text.split_once("needs ") else {
            let shapes = text.split(" or ").map(str::parse).collect::<Result<_, _>>()?;
            return Ok(Symptom { shapes, needs: Vec::new() });
        };
        let shapes = shapes.trim_end_matches("; ").split_terminator(" or ");
        Ok(Symptom {
            shapes: shapes.map(str::parse).collect::<Result<_, _>>()?,
            needs: needs.split(" or ").map(str::parse).collect::<Result<_, _>>()?,
        })
    }
}

impl From<Symptom> for String {
    fn from(symptom: Symptom) -> String {
        symptom.to_string()
    }
}

impl TryFrom<String> for Symptom {
    type Error = strum::ParseError;

    fn try_from(text: String) -> Result<Symptom, strum::ParseError> {
        text.parse()
    }
}

/// The symptom of one of the distinct anomalies in a history. The first is the one that the run's
/// report shows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RunSymptom {
    pub(crate) symptom: Symptom,
    /// Describes a violation that the run's report does not show.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) sentence: Option<String>,
}
