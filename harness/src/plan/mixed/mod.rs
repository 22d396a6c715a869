//! Runs several workloads side by side. Each has its own clients and objects, and is checked
//! against its own guarantees.
//!
//! The first workload is the one that would otherwise run alone, and keeps all its clients and its
//! rate. The others are added on top, so that no operation becomes rarer. A single stream of all
//! kinds of operations would make each client wait for the slowest kind.
//!
//! ```text
//! generate       chooses a store's workloads and their rates
//! open           generates the clients' requests and the final reads
//! quiet_period   suspends most writes during some faults
//! header         describes the workloads in the history header
//! ```

mod generate;
mod header;
mod open;
mod quiet_period;

use std::borrow::Cow;
use std::ops::Range;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use squall_workloads::RetryPolicy;

pub(crate) use self::open::FinalReadGenerator;
pub(crate) use self::open::WorkloadInMix;
pub(crate) use self::quiet_period::QuietPeriodWriteFilter;
use super::{NodeBinding, RunPlan, RunWorkload};
use crate::support::seed::seed_for_run;

/// Name of the workload that combines several others.
pub(crate) const MIXED: &str = "mixed";

/// A non-empty list of workloads that run side by side.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "Vec<MixedPart>", into = "Vec<MixedPart>")]
pub struct MixedWorkload(Vec<MixedPart>);

/// One workload within a mixed workload.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct MixedPart {
    #[serde(flatten)]
    workload: RunWorkload,
    /// Whether each client is pinned to one node. Half of the pinned clients only read, and half
    /// only write.
    ///
    /// Pinning exposes stale reads. Other clients follow the leader, so they all block when it is
    /// partitioned away. A pinned reader never waits for a write, so it keeps reading from the old
    /// leader while a pinned writer updates the new one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    posted: bool,
}

impl From<RunWorkload> for MixedPart {
    fn from(workload: RunWorkload) -> MixedPart {
        MixedPart { workload, posted: false }
    }
}

impl MixedPart {
    /// Returns a name that tells this workload from the others in the mix, such as "register with
    /// deletes".
    fn label(&self) -> String {
        let (name, options) = (self.workload.name(), self.workload.options());
        match (self.posted, options.cas_percent, options.deletes_percent) {
            (true, ..) => format!("{name} with clients pinned to nodes"),
            (_, 1.., _) => format!("{name} with compare-and-sets"),
            (_, _, 1..) => format!("{name} with deletes"),
            _ => name.to_owned(),
        }
    }
}

impl TryFrom<Vec<MixedPart>> for MixedWorkload {
    type Error = String;

    fn try_from(parts: Vec<MixedPart>) -> Result<MixedWorkload, String> {
        if parts.is_empty() {
            return Err("`mixed` must list at least one workload".into());
        }
        if parts.iter().any(|part| matches!(part.workload, RunWorkload::Mixed(_))) {
            return Err("a `mixed` workload cannot contain another `mixed` workload".into());
        }
        if parts.iter().any(|part| part.posted && part.workload.object_workload_kind().is_none()) {
            return Err(
                "`posted` (pin clients to nodes) can be set only for the workloads `register`, \
                 `counter` and `set`"
                    .into(),
            );
        }
        if parts.iter().filter(|part| part.workload.sql_shape().is_some()).count() > 1 {
            return Err("a `mixed` workload can have only one `sql` workload".into());
        }
        Ok(MixedWorkload(parts))
    }
}

impl From<MixedWorkload> for Vec<MixedPart> {
    fn from(MixedWorkload(parts): MixedWorkload) -> Vec<MixedPart> {
        parts
    }
}

impl TryFrom<Vec<RunWorkload>> for MixedWorkload {
    type Error = String;

    fn try_from(parts: Vec<RunWorkload>) -> Result<MixedWorkload, String> {
        MixedWorkload::try_from(parts.into_iter().map(MixedPart::from).collect::<Vec<_>>())
    }
}

impl From<MixedWorkload> for RunWorkload {
    fn from(mixed: MixedWorkload) -> RunWorkload {
        RunWorkload::Mixed(mixed)
    }
}

impl JsonSchema for MixedWorkload {
    fn schema_name() -> Cow<'static, str> {
        "Mixed".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let options = generator.subschema_for::<squall_workloads::Options>();
        let posted = json_schema!({
            "description": "A workload whose clients are pinned to their nodes: half of the clients read, \
                 and the other half write.",
            "type": "object",
            "properties": {
                "posted": { "type": "boolean" }, "register": options, "counter": options,
                "set": options,
            },
            "required": ["posted"],
            "additionalProperties": false,
        });
        let any = generator.subschema_for::<RunWorkload>();
        json_schema!({ "type": "array", "items": { "anyOf": [any, posted] } })
    }
}

impl MixedWorkload {
    /// Returns the component workloads, in order.
    pub(crate) fn workloads(&self) -> impl Iterator<Item = &RunWorkload> {
        self.0.iter().map(|part| &part.workload)
    }

    pub(super) fn workloads_mut(&mut self) -> impl Iterator<Item = &mut RunWorkload> {
        self.0.iter_mut().map(|part| &mut part.workload)
    }

    pub(crate) fn first_workload(&self) -> &RunWorkload {
        &self.0[0].workload
    }

    pub(super) fn first_workload_mut(&mut self) -> &mut RunWorkload {
        &mut self.0[0].workload
    }

    /// Gives the first workload `seed`, and each of the others a seed derived from it. The parts
    /// whose number `is_kept` keep theirs.
    pub(super) fn set_seed(&mut self, seed: u64, is_kept: impl Fn(u64) -> bool) {
        for (number, part) in (0..).zip(&mut self.0).filter(|it| !is_kept(it.0)) {
            let part_seed = if number == 0 { seed } else { seed_for_run(seed, number) };
            part.workload.options_mut().seed = part_seed;
        }
    }

    /// Sets the rate of the first workload, and scales the others in proportion.
    pub(super) fn set_rate(&mut self, rate: u32) {
        let before = u64::from(self.first_workload().options().rate).max(1);
        for part in &mut self.0 {
            let part_rate = &mut part.workload.options_mut().rate;
            let scaled = u64::from(*part_rate) * u64::from(rate) / before;
            *part_rate =
                u32::try_from(scaled).unwrap_or(u32::MAX).max(generate::RATE_MIN.min(*part_rate));
        }
        self.first_workload_mut().options_mut().rate = rate;
    }

    /// Divides `rate` equally among the workloads. Drops the last ones if there are more workloads
    /// than operations per second.
    pub(crate) fn share_rate(&mut self, rate: u32) {
        self.0.truncate(rate.max(1) as usize);
        let share = rate / u32::try_from(self.0.len()).unwrap_or(u32::MAX);
        self.0.iter_mut().for_each(|part| part.workload.options_mut().rate = share);
    }

    /// Removes the workloads after the first whose clients are pinned to nodes.
    pub(super) fn remove_pinned_clients(&mut self) {
        let others = self.0.split_off(1);
        self.0.extend(others.into_iter().filter(|part| !part.posted));
    }

    /// Returns the human-readable name of each component workload.
    pub(crate) fn labels(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(MixedPart::label)
    }

    /// Returns this mix without the workload called `label`, or `None` if no workload remains.
    pub(crate) fn without_workload(&self, label: &str, seed: u64) -> Option<RunWorkload> {
        let others = self.0.iter().filter(|part| part.label() != label);
        let mut workload = match &others.cloned().collect::<Vec<_>>()[..] {
            [] => return None,
            [MixedPart { workload, posted: false }] => workload.clone(),
            others => MixedWorkload(others.to_vec()).into(),
        };
        workload.set_seed(seed);
        Some(workload)
    }

    /// Returns the range of client indices of each component workload.
    fn client_ranges(&self) -> impl Iterator<Item = Range<u32>> {
        self.workloads().scan(0_u32, |first, part| {
            // The number of clients may not be validated yet.
            let range = *first..u32::saturating_add(*first, part.clients());
            *first = range.end;
            Some(range)
        })
    }

    /// Returns the part that `client` belongs to, and that part's range of clients.
    fn part_for_client(&self, client: u32) -> Option<(&MixedPart, Range<u32>)> {
        self.0.iter().zip(self.client_ranges()).find(|(_, clients)| clients.contains(&client))
    }
}

impl RunPlan {
    /// Returns the retry policy of `client`, which depends on its workload.
    pub(crate) fn client_retry(&self, client: u32) -> RetryPolicy {
        let RunWorkload::Mixed(mixed) = &self.workload else { return self.retry() };
        match mixed.part_for_client(client) {
            Some((_, clients)) if clients.start == 0 => self.retry(),
            Some((part, _)) => part.workload.options().retry,
            None => RetryPolicy::None,
        }
    }

    /// Returns the rule by which `client` chooses a node, and a number that selects the node it
    /// contacts first. That number is the client's index, except that each pinned reader and writer
    /// pair shares one.
    pub(crate) fn client_binding(&self, client: u32) -> (NodeBinding, u32) {
        let RunWorkload::Mixed(mixed) = &self.workload else { return (self.bind, client) };
        match mixed.part_for_client(client) {
            Some((part, clients)) if part.posted => {
                (NodeBinding::Node, (client - clients.start) / 2)
            }
            _ => (self.bind, client),
        }
    }
}
