//! Chooses the parts of a mixed workload for a store, and their shares of the request rate.

use rand::RngExt;
use squall_workloads::{Function, Kind, Options, Retry, TransactionKind};

use super::{Mixed, Strand};
use crate::plan::{Bind, WorkloadPlan};
use crate::seed::generator;
use crate::systems::SystemPlan;

/// Clients per additional workload: just enough to contend with each other.
const CLIENTS: u32 = 3;

/// Combined rate of the additional workloads, as a percentage of the first workload's rate.
const SHARE_PERCENT: u32 = 40;

/// Minimum rate of an additional workload, in operations per second.
pub(super) const RATE_MIN: u32 = 15;

/// Base rate for the percentages if the first workload's rate is unlimited.
const RATE_USUAL: u32 = 1_000;

/// Operations per key in the additional workloads; low, so that there are always fresh keys.
const OPS_PER_KEY: u32 = 60;

/// Rate of each pinned client, as a percentage of the first workload's rate.
const POST_PERCENT: u32 = 8;

/// Maximum number of nodes with pinned clients. With a reader and a writer each, ten share a key.
const POSTS_MAX: u32 = 5;

impl Mixed {
    /// Combines all workloads that `system` supports, at random rates. `options` apply to the
    /// first.
    pub(crate) fn draw(system: &SystemPlan, options: &Options, seed: u64) -> Mixed {
        let mut parts = kinds_of(system, options);
        let mut rng = generator(seed, "workload.shares");
        let weights: Vec<u32> = parts.iter().skip(1).map(|_| rng.random_range(1..=4)).collect();
        let all = weights.iter().sum::<u32>().max(1);
        let rate = if options.rate == 0 { RATE_USUAL } else { options.rate };
        let shared = rate / 100 * SHARE_PERCENT;
        for (part, weight) in parts.iter_mut().skip(1).zip(weights) {
            part.options_mut().rate = (shared * weight / all).max(RATE_MIN);
        }
        let posts = posts(system, &parts, rate);
        let mut mixed = Mixed(parts.into_iter().map(Strand::from).chain(posts).collect());
        mixed.set_seed(seed);
        mixed
    }
}

/// Returns a workload with a reader and a writer pinned to each node, if the other clients follow
/// the leader. It prefers sets, because the next write to a register hides a missed update.
fn posts(system: &SystemPlan, parts: &[WorkloadPlan], rate: u32) -> Option<Strand> {
    let has = |kind: &Kind| {
        parts.iter().any(|part| part.objects() == Some(*kind))
            && system.settings().promises_anything_of(kind.name())
    };
    let kind = [Kind::Set, Kind::Register].into_iter().find(has)?;
    let clients = 2 * system.nodes().min(POSTS_MAX);
    let options = Options {
        clients,
        clients_per_key: clients,
        ops_per_key: 2 * OPS_PER_KEY,
        rate: (rate / 100 * POST_PERCENT * clients).max(RATE_MIN),
        ..Options::default()
    };
    let is_needed = system.nodes() > 1 && Bind::usual(system) != Bind::Node;
    is_needed.then(|| Strand { workload: WorkloadPlan::of(kind, options), posted: true })
}

/// Returns the workloads that `system` supports. The first gets `options`; the others are smaller.
fn kinds_of(system: &SystemPlan, options: &Options) -> Vec<WorkloadPlan> {
    let own = Options {
        clients: CLIENTS,
        clients_per_key: CLIENTS,
        ops_per_key: OPS_PER_KEY,
        retry: Retry::None,
        cas_percent: 0,
        deletes_percent: 0,
        ..options.clone()
    };
    let settings = system.settings();
    if let Some(declared) = settings.declared_workloads() {
        let of = |(place, name): (usize, &str)| {
            let options = if place == 0 { options } else { &own };
            WorkloadPlan::named(name, options.clone())
        };
        let declared: Vec<WorkloadPlan> = declared.into_iter().enumerate().filter_map(of).collect();
        return if declared.is_empty() {
            vec![WorkloadPlan::Register(options.clone())]
        } else {
            declared
        };
    }
    let has = |functions: &[Function]| functions.iter().all(|f| settings.functions().contains(f));
    let mut kinds = vec![WorkloadPlan::Register(options.clone())];
    // With idempotency keys, all retries of a request count as one operation.
    let retry = if settings.has_idempotency_keys() { Retry::Idempotent } else { Retry::None };
    if has(&[Function::Cas]) {
        kinds.push(WorkloadPlan::Register(Options { cas_percent: 50, retry, ..own.clone() }));
    }
    if settings.has_deletes() {
        kinds.push(WorkloadPlan::Register(Options { deletes_percent: 20, ..own.clone() }));
    }
    if has(&[Function::Increment, Function::ReadCounter]) {
        kinds.push(WorkloadPlan::Counter(Options { retry, ..own.clone() }));
    }
    if has(&[Function::AddElement, Function::ReadSet]) {
        kinds.push(WorkloadPlan::of(Kind::Set, own.clone()));
    }
    for kind in TransactionKind::ALL {
        let able =
            if kind.is_alone() { settings.queues_and_locks() } else { settings.transactions() };
        let part = WorkloadPlan::named(kind.name(), own.clone()).filter(|_| able.is_ok());
        kinds.extend(part);
    }
    kinds
}
