//! Defines episodes: groups of faults that are timed by events instead of by the clock.
//!
//! The episodes of a schedule run one after another. Each starts when the store has recovered from
//! the one before. Within an episode, a fault starts and ends at a [`FaultMoment`] of another
//! fault, such as the first write that the store acknowledges without its old leader.
//!
//! - [`generate`] draws the steps of the `episodes` profile, from the [`classes`]
//! - [`builder`] turns each step into injections
//! - [`mix`] chooses the fault kinds of a run
//! - [`pace`] derives the times of a store

mod builder;
mod classes;
pub(crate) mod generate;
pub(crate) mod mix;
pub(crate) mod pace;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall_checker::history::mark::Opening;
use squall_nemeses::fault::partition::{PartitionFault, PartitionShape};
use squall_nemeses::{Fault, FaultMechanism, TargetChoice};

use crate::plan::{FaultInjection, RunPlan};

/// Name of the fault profile that generates episodes.
pub(crate) const EPISODES: &str = "episodes";

/// Longest delay after a milestone: one day, like the longest run.
const DELAY_MS_MAX: u64 = 24 * 3_600 * 1_000;

/// A fault's part in an episode: a few faults that overlap or follow each other closely.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct EpisodeStep {
    /// The episode's number. An episode starts when the store has recovered from all episodes with
    /// lower numbers.
    pub number: u32,
    /// When the fault starts. Defaults to the start of the episode.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<FaultMoment>,
    /// When the fault is healed, unless `for_ms` has passed before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<FaultMoment>,
    /// The node that the fault targets, in place of the target in `fault`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on: Option<StepTarget>,
    /// Whether later episodes start while this fault lasts.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub held: bool,
}

/// A point in time, relative to the progress of a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FaultMoment {
    /// The `id` of the fault.
    pub fault: u64,
    /// The milestone that the fault must have reached.
    pub event: FaultMilestone,
    /// Additional delay, in milliseconds.
    #[serde(default)]
    pub delay_ms: u64,
}

/// An event in the course of a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum FaultMilestone {
    /// The fault has taken effect.
    Injected,
    /// The store has acknowledged a new write despite the fault, or after its heal. If the fault
    /// disabled the leader, this is the end of the failover.
    Served,
    /// The fault has been removed.
    Healed,
    /// After the heal, the restarted nodes are ready and the store has acknowledged a new write.
    Recovered,
    /// Another node has taken over from the fault's target, or the fault has `settled`.
    Elected,
    /// The store has `served` after the failover that the fault causes, or Squall no longer expects
    /// a failover.
    Settled,
    /// After the heal, the restarted nodes are ready.
    Ready,
    /// The store is being asked for a membership change, which is `injected` once it is confirmed.
    Requested,
    /// After the heal of a membership change, the removed node is on its way back into the cluster.
    Joining,
}

/// The node that a step of an episode targets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum StepTarget {
    /// The leader among the nodes that no fault has stopped or cut off. The fault waits for one to
    /// be elected. If the system does not report its leader, the nodes that acknowledge writes take
    /// turns.
    Leader,
    /// A node that is not the leader, and that no fault has stopped or cut off.
    Follower,
    /// The node that the fault with this `id` targeted, such as a former leader.
    SameAs(u64),
    /// The node that now leads what the target of the fault with this `id` led; otherwise a leader.
    SuccessorOf(u64),
    /// Like a follower, but never the node that the fault with this `id` targeted.
    OtherThan(u64),
}

impl StepTarget {
    /// Returns the id of the fault to whose target this one refers, if any.
    pub(crate) fn other_fault(self) -> Option<u64> {
        match self {
            StepTarget::SameAs(id) | StepTarget::SuccessorOf(id) | StepTarget::OtherThan(id) => {
                Some(id)
            }
            StepTarget::Leader | StepTarget::Follower => None,
        }
    }
}

impl fmt::Display for StepTarget {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StepTarget::Leader => formatter.write_str("the leader"),
            StepTarget::Follower => formatter.write_str("a follower"),
            StepTarget::SameAs(id) => write!(formatter, "the node of fault {id}"),
            StepTarget::SuccessorOf(id) => {
                write!(formatter, "the successor of the node of fault {id}")
            }
            StepTarget::OtherThan(id) => write!(formatter, "a peer of the node of fault {id}"),
        }
    }
}

/// Formats the moment for a report: `40 ms after fault 3 is healed`.
impl fmt::Display for FaultMoment {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let FaultMoment { fault, event, delay_ms } = self;
        write!(formatter, "{delay_ms} ms after ")?;
        match event {
            FaultMilestone::Injected => write!(formatter, "fault {fault} starts"),
            FaultMilestone::Served => write!(formatter, "the store serves despite fault {fault}"),
            FaultMilestone::Healed => write!(formatter, "fault {fault} is healed"),
            FaultMilestone::Recovered => write!(formatter, "the store recovers from fault {fault}"),
            FaultMilestone::Elected => write!(formatter, "the election after fault {fault}"),
            FaultMilestone::Settled => write!(formatter, "the store settles under fault {fault}"),
            FaultMilestone::Requested => write!(formatter, "fault {fault} is requested"),
            FaultMilestone::Joining => {
                write!(formatter, "the node of fault {fault} begins to rejoin")
            }
            FaultMilestone::Ready => write!(formatter, "the nodes of fault {fault} are ready"),
        }
    }
}

impl RunPlan {
    /// Returns whether events decide when some of the faults start.
    pub(crate) fn has_episodes(&self) -> bool {
        self.schedule.iter().any(|injection| injection.episode.is_some())
    }

    /// Returns the steps that a run must not miss without a word.
    pub(in crate::plan) fn opening(&self) -> Option<Opening> {
        if !self.has_episodes() {
            return None;
        }
        let mut steps = self.schedule.iter().filter(|it| it.episode.is_some());
        let own = steps.clone().filter(|it| matches!(it.fault, Fault::Command(_) | Fault::Wipe(_)));
        let kinds: BTreeSet<&str> = own.map(|it| it.fault.kind()).collect();
        let n_roles = self.system.roles().len();
        let shape = PartitionShape::IsolateOne { target: TargetChoice::Leader };
        let isolation = Fault::Partition(PartitionFault { shape });
        let isolates_leader =
            steps.any(|it| it.fault == isolation && (n_roles == 1 || it.cut_from.len() == n_roles));
        Some(Opening { kinds: kinds.into_iter().map(str::to_owned).collect(), isolates_leader })
    }

    /// Removes the injections that `keep` rejects. A step that referred to a removed one takes over
    /// its start or its end, and its target.
    pub(crate) fn retain_injections(&mut self, keep: impl Fn(&FaultInjection) -> bool) {
        let (kept, removed): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.schedule).into_iter().partition(keep);
        self.schedule = kept;
        let removed: BTreeMap<u64, EpisodeStep> =
            removed.into_iter().filter_map(|it| Some((it.id, it.episode?))).collect();
        let steps =
            self.schedule.iter().filter_map(|it| Some((it.id, it.episode.as_ref()?.number)));
        let numbers: BTreeMap<u64, u32> = steps.collect();
        for injection in &mut self.schedule {
            let Some(step) = &mut injection.episode else { continue };
            step.after = inherit_moment(step.after, &removed, injection.id);
            step.until = inherit_moment(step.until, &removed, u64::MAX)
                .filter(|moment| numbers.get(&moment.fault) == Some(&step.number));
            // `on` refers to lower ids, so the chain ends.
            while let Some(gone) = step.on.and_then(|on| removed.get(&on.other_fault()?)) {
                step.on = match step.on {
                    Some(StepTarget::SuccessorOf(_)) => Some(StepTarget::Leader),
                    Some(StepTarget::OtherThan(_)) => Some(StepTarget::Follower),
                    _ => gone.on,
                };
            }
        }
    }

    /// Checks that each step refers only to faults that it can wait for.
    pub(in crate::plan) fn validate_episodes(&self) -> Result<(), String> {
        let steps = || self.schedule.iter().filter_map(|it| Some((it, it.episode.as_ref()?)));
        let numbers: BTreeMap<u64, u32> = steps().map(|(it, step)| (it.id, step.number)).collect();
        steps().try_for_each(|(injection, step)| {
            step.validate(injection, &numbers)
                .map_err(|error| format!("injection {}: `episode`: {error}", injection.id))
        })
    }
}

/// Replaces a moment of a `removed` step by the moment at which that step started or ended. The
/// result refers to a fault below `id_limit`.
fn inherit_moment(
    mut moment: Option<FaultMoment>,
    removed: &BTreeMap<u64, EpisodeStep>,
    id_limit: u64,
) -> Option<FaultMoment> {
    use FaultMilestone::{Healed, Joining, Ready, Recovered};
    // Hand-written ends may form a cycle, whereas `after` always refers to a lower id.
    let mut n_ends_left = removed.len();
    while let Some((old, gone)) = moment.and_then(|it| Some((it, removed.get(&it.fault)?))) {
        let is_end = matches!(old.event, Healed | Joining | Ready | Recovered) && n_ends_left > 0;
        n_ends_left -= usize::from(is_end);
        let end = gone.until.filter(|until| is_end && until.fault < id_limit);
        moment = end.or(gone.after).map(|new| FaultMoment {
            delay_ms: (new.delay_ms + old.delay_ms).min(DELAY_MS_MAX),
            ..new
        });
    }
    moment
}

impl EpisodeStep {
    /// `numbers` maps the id of each step in the plan to the number of its episode.
    fn validate(
        &self,
        injection: &FaultInjection,
        numbers: &BTreeMap<u64, u32>,
    ) -> Result<(), String> {
        let same_as = self.on.and_then(StepTarget::other_fault);
        for (field, id) in [("after", self.after.map(|it| it.fault)), ("on", same_as)] {
            let is_earlier = |id: &u64| {
                *id < injection.id && numbers.get(id).is_some_and(|number| *number <= self.number)
            };
            if let Some(id) = id.filter(|id| !is_earlier(id)) {
                return Err(format!(
                    "`{field}` refers to fault {id}, but must refer to a fault with a lower `id` in \
                     this or an earlier episode"
                ));
            }
        }
        if self.after.iter().chain(&self.until).any(|moment| moment.delay_ms > DELAY_MS_MAX) {
            return Err("`delay_ms` may be at most one day".into());
        }
        if self.on.is_some() && injection.struck.is_some() {
            return Err("`on` and `struck` both choose the target; remove one of them".into());
        }
        let Some(until) = self.until else { return Ok(()) };
        if numbers.get(&until.fault) != Some(&self.number) {
            return Err(format!(
                "`until` refers to fault {}, which is not in this episode",
                until.fault
            ));
        }
        match can_end_on_event(injection) {
            true => Ok(()),
            false => Err(format!(
                "a `{}` fault always lasts for `for_ms`; remove `until`",
                injection.fault.kind()
            )),
        }
    }
}

/// Returns whether the fault can be healed at any moment. Others are kept up by a task that needs
/// to know their end in advance.
fn can_end_on_event(injection: &FaultInjection) -> bool {
    use FaultMechanism::{Clocks, Commands, Cuts, Disks, Life, Links, Motion, System};
    let mechanism = injection.fault.mechanism();
    injection.fault.duty_cycle().is_none()
        && matches!(mechanism, Life | Motion | Cuts | Links | Clocks | Disks | Commands | System)
}
