//! The plan types of release 0.2.0, which programs may build with struct literals.
//!
//! These types cannot gain fields. Each is a facade that converts into [`RunPlan`] or
//! [`FaultInjection`], which can.

// `RunPlan` and `FaultInjection` document the fields. With `#[doc(hidden)]` on the types instead,
// rustdoc would omit their auto traits, which `.ci/api/check` compares.
#![allow(missing_docs)]

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall_checker::history::History;
use squall_nemeses::disk::DurabilityRules;
use squall_nemeses::link_control::ShapingCapabilities;
use squall_nemeses::{
    DeploymentFeatures, Fault, NetworkKind, NodeRoleQuery, RecordedTargets, Topology,
};
use squall_workloads::RetryPolicy;

use super::workload::{ReleasedPlanOptions, WorkloadPlan};
use crate::plan::schedule::profiles::FaultProfile;
use crate::plan::schedule::trigger::FaultTrigger;
use crate::plan::schedule::{self, ScheduleRecipe, outage};
use crate::plan::{
    FaultInjection, NodeBinding, Overlay, RunPlan, RunTiming, ScriptedOperation, WorkloadInstance,
};
use crate::sim::{self, SimReport};
use crate::systems::SystemPlan;

/// The released form of [`RunPlan`], which describes the fields.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "RunPlan", into = "RunPlan")]
pub struct Plan {
    pub squall_plan: u32,
    pub version: String,
    pub seed: u64,
    pub generator: String,
    pub system: SystemPlan,
    pub workload: WorkloadPlan,
    pub lasting_keys: u32,
    pub feeds: u32,
    pub script: Vec<ScriptedOperation>,
    pub bind: NodeBinding,
    pub timing: RunTiming,
    pub spares: u32,
    pub disk_rules: DurabilityRules,
    pub topology: Option<Topology>,
    pub balancer: bool,
    pub overlay: Option<Overlay>,
    pub network: Option<NetworkKind>,
    pub pcap: bool,
    pub requested: Vec<String>,
    pub schedule: Vec<Injection>,
}

/// The released form of [`FaultInjection`], which describes the fields.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "FaultInjection", into = "FaultInjection")]
pub struct Injection {
    pub id: u64,
    pub at_ms: u64,
    pub for_ms: u64,
    pub when: Option<FaultTrigger>,
    pub fault: Fault,
    pub struck: Option<RecordedTargets>,
}

/// Builds a `$target` from the fields of `$source` that [`Plan`] and [`RunPlan`] share.
macro_rules! convert_plan {
    ($source:ident => $target:ident { $($other:tt)* }) => {
        $target {
            squall_plan: $source.squall_plan,
            version: $source.version,
            seed: $source.seed,
            generator: $source.generator,
            system: $source.system,
            lasting_keys: $source.lasting_keys,
            feeds: $source.feeds,
            script: $source.script,
            bind: $source.bind,
            timing: $source.timing,
            spares: $source.spares,
            disk_rules: $source.disk_rules,
            topology: $source.topology,
            balancer: $source.balancer,
            overlay: $source.overlay,
            network: $source.network,
            pcap: $source.pcap,
            requested: $source.requested,
            $($other)*
        }
    };
}

/// Returns the error for a plan that sets a field which the released types lack.
fn newer_field(name: &str) -> String {
    format!("`Plan` cannot hold the field `{name}`; use `RunPlan` for this plan")
}

impl From<Plan> for RunPlan {
    fn from(plan: Plan) -> RunPlan {
        let schedule = plan.schedule.into_iter().map(FaultInjection::from).collect();
        convert_plan!(plan => RunPlan { schedule, workload: plan.workload.into(), repeats_history: false, aimed_clients: false, aimed_requests: Vec::new(), upgrade: None })
    }
}

impl TryFrom<RunPlan> for Plan {
    type Error = String;

    fn try_from(plan: RunPlan) -> Result<Plan, String> {
        if plan.repeats_history {
            return Err(newer_field("repeats_history"));
        }
        if plan.aimed_clients {
            return Err(newer_field("aimed_clients"));
        }
        if !plan.aimed_requests.is_empty() {
            return Err(newer_field("aimed_requests"));
        }
        if plan.upgrade.is_some() {
            return Err(newer_field("upgrade"));
        }
        let schedule = to_released_schedule(plan.schedule)?;
        Ok(convert_plan!(plan => Plan { schedule, workload: plan.workload.try_into()? }))
    }
}

impl From<Injection> for FaultInjection {
    fn from(Injection { id, at_ms, for_ms, when, fault, struck }: Injection) -> FaultInjection {
        FaultInjection { when, struck, ..FaultInjection::new(id, at_ms, for_ms, fault) }
    }
}

impl TryFrom<FaultInjection> for Injection {
    type Error = String;

    fn try_from(injection: FaultInjection) -> Result<Injection, String> {
        if let Some(field) = injection.scope().first_field() {
            return Err(newer_field(field));
        }
        if injection.after_final_reads {
            return Err(newer_field("after_final_reads"));
        }
        if injection.repeat_ms.is_some() {
            return Err(newer_field("repeat_ms"));
        }
        let FaultInjection {
            id,
            at_ms,
            for_ms,
            when,
            fault,
            struck,
            episode: None,
            quiet: false,
            ..
        } = injection
        else {
            return Err(newer_field(if injection.quiet { "quiet" } else { "episode" }));
        };
        Ok(Injection { id, at_ms, for_ms, when, fault, struck })
    }
}

fn to_released_schedule(schedule: Vec<FaultInjection>) -> Result<Vec<Injection>, String> {
    schedule.into_iter().map(Injection::try_from).collect()
}

/// Defines methods of [`Plan`] that call the method of [`RunPlan`] after the arrow.
macro_rules! forward {
    ($($name:ident => $current:ident() -> $result:ty;)*) => {
        $(pub fn $name(&self) -> $result {
            self.to_run_plan().$current()
        })*
    };
}

#[doc(hidden)]
impl Plan {
    forward! {
        bad_link_kinds => link_fault_kinds() -> BTreeSet<&'static str>;
        has_bad_links => has_link_faults() -> bool;
        has_crash_points => has_crash_points() -> bool;
        has_latency => has_inter_domain_latency() -> bool;
        holds_fsyncs => has_fsync_triggers() -> bool;
        holds_packets => has_packet_triggers() -> bool;
        moves_clocks => has_clock_faults() -> bool;
        needs_disks => needs_disks() -> bool;
        needs_gates => needs_gates() -> bool;
        network_kind => network_kind() -> NetworkKind;
        network_seed => network_seed() -> u64;
        node_names => node_names() -> Vec<String>;
        open_workload => open_workload() -> Result<WorkloadInstance, String>;
        retry => retry() -> RetryPolicy;
        spare_names => spare_names() -> Vec<String>;
        to_json => to_json() -> String;
        to_toml => to_toml() -> String;
        validate => validate() -> Result<(), String>;
    }

    fn to_run_plan(&self) -> RunPlan {
        self.clone().into()
    }

    pub fn draw(options: ReleasedPlanOptions) -> Result<Plan, String> {
        RunPlan::generate(options.into())?.try_into()
    }

    pub fn from_json(text: &str) -> Result<Plan, String> {
        RunPlan::from_json(text)?.try_into()
    }

    pub fn from_toml(text: &str) -> Result<Plan, String> {
        RunPlan::from_toml(text)?.try_into()
    }

    pub fn schema() -> String {
        RunPlan::schema()
    }

    pub fn replay(&self, history: &History) -> Plan {
        self.to_run_plan().replay(history).try_into().expect("a replay adds no newer field")
    }

    pub fn site(&self) -> DeploymentFeatures<'_> {
        let (topology, balancer) = (self.topology.as_ref(), self.balancer);
        DeploymentFeatures { topology, balancer, spares: self.spares > 0 }
    }

    pub fn kinds(&self) -> BTreeSet<&str> {
        let scheduled = self.schedule.iter().map(|injection| injection.fault.kind());
        self.requested.iter().map(String::as_str).chain(scheduled).collect()
    }

    pub fn outside_the_fault_model(&self) -> Vec<&str> {
        let plan = self.to_run_plan();
        let outside = plan.faults_outside_fault_model();
        self.requested.iter().map(String::as_str).filter(|kind| outside.contains(kind)).collect()
    }

    pub fn refused_by(&self, abilities: &ShapingCapabilities) -> BTreeMap<String, String> {
        self.to_run_plan().unsupported_link_faults(abilities)
    }

    pub fn leave_out<K: Ord + Borrow<str>, V>(&mut self, kinds: &BTreeMap<K, V>) {
        self.requested.retain(|kind| !kinds.contains_key(kind.as_str()));
        self.schedule.retain(|injection| !kinds.contains_key(injection.fault.kind()));
    }
}

#[doc(hidden)]
impl Injection {
    pub fn asks(&self) -> NodeRoleQuery {
        FaultInjection::from(self.clone()).roles_to_look_up()
    }
}

#[doc(hidden)]
impl FaultProfile {
    pub fn pair(&self, seed: u64, schedule: &mut [Injection]) {
        let mut current: Vec<_> = schedule.iter().cloned().map(FaultInjection::from).collect();
        self.align_fault_pairs(seed, &mut current);
        for (released, aligned) in schedule.iter_mut().zip(current) {
            (released.at_ms, released.fault) = (aligned.at_ms, aligned.fault);
        }
    }
}

#[doc(hidden)]
pub fn draw(
    seed: u64,
    system_and_topology: (&SystemPlan, Option<&Topology>),
    timing: &RunTiming,
    recipe: &ScheduleRecipe,
) -> Result<Vec<Injection>, String> {
    to_released_schedule(schedule::generate(seed, system_and_topology, timing, recipe)?)
}

#[doc(hidden)]
pub fn without_majority_ms(plan: &Plan) -> Option<u64> {
    outage::excessive_quorum_loss_ms(&plan.to_run_plan())
}

#[doc(hidden)]
pub fn simulate(plan: &Plan, options: &sim::Options) -> Result<SimReport, String> {
    sim::simulate_plan(&plan.to_run_plan(), options)
}
