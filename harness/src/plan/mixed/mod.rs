//! Several workloads side by side: each has clients and objects of its own, and is judged by what it
//! promises.
//!
//! The first one is what runs alone otherwise, with all its clients and its rate. The others are added to
//! it, so that nothing is asked less often than before. One stream of operations of all kinds would have
//! made each client wait for the slowest kind.
//!
//! ```text
//! draw     which workloads a store gets, and their shares
//! open     what their clients ask, during the load and at the end
//! lull     when most of them only read
//! header   what a history says of them
//! ```

mod draw;
mod header;
mod lull;
mod open;

use std::borrow::Cow;
use std::ops::Range;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use squall_workloads::Retry;

pub(crate) use self::header::POSTED;
pub(crate) use self::open::LastPart;
pub use self::open::OpenPart;
use super::{Bind, Plan, WorkloadPlan};
use crate::seed::derived_seed;

/// The name under which they run together.
pub(crate) const MIXED: &str = "mixed";

/// Workloads that run side by side, at least one.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "Vec<Strand>", into = "Vec<Strand>")]
pub struct Mixed(Vec<Strand>);

/// One of several workloads.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Strand {
    #[serde(flatten)]
    workload: WorkloadPlan,
    /// Whether its clients stay at their nodes: one half only reads, and the other one only changes.
    ///
    /// Clients that follow the leader all wait at it when it is cut off. A reader never waits behind a
    /// write, so it sees what the old leader still answers. The writer at the new one has not waited
    /// either.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    posted: bool,
}

impl From<WorkloadPlan> for Strand {
    fn from(workload: WorkloadPlan) -> Strand {
        Strand { workload, posted: false }
    }
}

impl Strand {
    /// What tells it from the others, for people.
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

impl TryFrom<Vec<Strand>> for Mixed {
    type Error = String;

    fn try_from(strands: Vec<Strand>) -> Result<Mixed, String> {
        if strands.is_empty() {
            return Err("`mixed` must list at least one workload".into());
        }
        if strands.iter().any(|strand| matches!(strand.workload, WorkloadPlan::Mixed(_))) {
            return Err("a `mixed` workload cannot contain another `mixed` workload".into());
        }
        if strands.iter().any(|strand| strand.posted && strand.workload.objects().is_none()) {
            return Err(
                "`posted` (pin clients to nodes) can be set only for the workloads `register`, \
                 `counter` and `set`"
                    .into(),
            );
        }
        Ok(Mixed(strands))
    }
}

impl From<Mixed> for Vec<Strand> {
    fn from(Mixed(strands): Mixed) -> Vec<Strand> {
        strands
    }
}

impl TryFrom<Vec<WorkloadPlan>> for Mixed {
    type Error = String;

    fn try_from(parts: Vec<WorkloadPlan>) -> Result<Mixed, String> {
        Mixed::try_from(parts.into_iter().map(Strand::from).collect::<Vec<_>>())
    }
}

impl From<Mixed> for Vec<WorkloadPlan> {
    fn from(Mixed(strands): Mixed) -> Vec<WorkloadPlan> {
        strands.into_iter().map(|strand| strand.workload).collect()
    }
}

impl From<Mixed> for WorkloadPlan {
    fn from(mixed: Mixed) -> WorkloadPlan {
        WorkloadPlan::Mixed(mixed)
    }
}

impl JsonSchema for Mixed {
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
                "posted": { "type": "boolean" }, "register": options, "counter": options, "set": options,
            },
            "required": ["posted"],
            "additionalProperties": false,
        });
        let any = generator.subschema_for::<WorkloadPlan>();
        json_schema!({ "type": "array", "items": { "anyOf": [any, posted] } })
    }
}

impl Mixed {
    /// All of them, in their order.
    pub(super) fn parts(&self) -> impl Iterator<Item = &WorkloadPlan> {
        self.0.iter().map(|strand| &strand.workload)
    }

    pub(super) fn first(&self) -> &WorkloadPlan {
        &self.0[0].workload
    }

    pub(super) fn first_mut(&mut self) -> &mut WorkloadPlan {
        &mut self.0[0].workload
    }

    /// Each workload has a seed of its own, and the first has that of the plan.
    pub(super) fn set_seed(&mut self, seed: u64) {
        for (number, strand) in (0..).zip(&mut self.0) {
            let own = if number == 0 { seed } else { derived_seed(seed, number) };
            strand.workload.options_mut().seed = own;
        }
    }

    /// Gives the first workload this rate. The others keep their proportions to it.
    pub(super) fn set_rate(&mut self, rate: u32) {
        let before = u64::from(self.first().options().rate).max(1);
        for strand in &mut self.0 {
            let own = &mut strand.workload.options_mut().rate;
            let scaled = u64::from(*own) * u64::from(rate) / before;
            *own = u32::try_from(scaled).unwrap_or(u32::MAX).max(draw::RATE_MIN.min(*own));
        }
        self.first_mut().options_mut().rate = rate;
    }

    /// What people call each of them.
    pub(crate) fn labels(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(Strand::label)
    }

    /// The others, if any are left.
    pub(crate) fn without(&self, label: &str, seed: u64) -> Option<WorkloadPlan> {
        let others = self.0.iter().filter(|strand| strand.label() != label);
        let mut workload = match &others.cloned().collect::<Vec<_>>()[..] {
            [] => return None,
            [Strand { workload, posted: false }] => workload.clone(),
            others => Mixed(others.to_vec()).into(),
        };
        workload.set_seed(seed);
        Some(workload)
    }

    /// The clients of each workload.
    fn clients(&self) -> impl Iterator<Item = Range<u32>> {
        self.parts().scan(0, |first, part| {
            let own = *first..*first + part.clients();
            *first = own.end;
            Some(own)
        })
    }

    /// The workload of a client, with all clients of it.
    fn of_client(&self, client: u32) -> Option<(&Strand, Range<u32>)> {
        self.0.iter().zip(self.clients()).find(|(_, clients)| clients.contains(&client))
    }
}

impl Plan {
    /// What a client does about an operation that did not succeed.
    pub(crate) fn retry_of(&self, client: u32) -> Retry {
        let WorkloadPlan::Mixed(mixed) = &self.workload else { return self.retry() };
        match mixed.of_client(client) {
            Some((_, clients)) if clients.start == 0 => self.retry(),
            Some((strand, _)) => strand.workload.options().retry,
            None => Retry::None,
        }
    }

    /// Which nodes a client asks, and the number from which its first one follows.
    pub(crate) fn bind_of(&self, client: u32) -> (Bind, u32) {
        let WorkloadPlan::Mixed(mixed) = &self.workload else { return (self.bind, client) };
        match mixed.of_client(client) {
            Some((strand, clients)) if strand.posted => (Bind::Node, (client - clients.start) / 2),
            _ => (self.bind, client),
        }
    }
}
