//! Chooses the parts of a mixed workload for a store, and their shares of the request rate.

use rand::RngExt;
use squall_workloads::{
    ClientFunction, Options, RetryPolicy, TransactionWorkloadKind, WorkloadKind,
};

use super::{MixedPart, MixedWorkload};
use crate::plan::{NodeBinding, RunWorkload};
use crate::stores::SystemPlan;
use crate::stores::cluster_file::OptionalOperation;
use crate::support::seed::generator;

/// Number of clients of each workload after the first; just enough to contend with each other.
const CLIENTS_PER_PART: u32 = 3;

/// Total request rate of all workloads after the first, as a percentage of the first one's rate.
const SECONDARY_RATE_PERCENT: u32 = 40;

/// Minimum rate of an additional workload, in operations per second.
pub(super) const RATE_MIN: u32 = 15;

/// Operations per second to assume for the first workload if its rate is unlimited. The other
/// workloads get percentages of it.
const FALLBACK_BASE_RATE: u32 = 1_000;

/// Number of operations after which a key is retired, in every workload but the first. It is low,
/// so that there are always fresh keys.
const OPS_PER_KEY: u32 = 60;

/// Request rate of each client that is pinned to one node, as a percentage of the first workload's
/// rate.
const PINNED_RATE_PERCENT: u32 = 8;

/// Maximum number of nodes that get a pinned reader and a pinned writer, so that at most ten
/// clients share a key.
const PINNED_NODES_MAX: u32 = 5;

impl MixedWorkload {
    /// Combines all workloads that `system` supports. The first workload uses `options`, and the
    /// others get random, lower rates.
    pub(crate) fn generate(system: &SystemPlan, options: &Options, seed: u64) -> MixedWorkload {
        let parts = supported_workloads(system, options);
        MixedWorkload::from_workloads(system, parts, &system.spec().declared_operations, seed)
    }

    /// Combines the workloads that `system` supports, without a part for each declared operation.
    pub(crate) fn without_declared_operations(
        system: &SystemPlan,
        options: &Options,
        seed: u64,
    ) -> MixedWorkload {
        MixedWorkload::from_workloads(system, supported_workloads(system, options), &[], seed)
    }

    /// Combines `workload` with a register workload for each operation that `system` declares.
    pub(crate) fn with_declared_operations(
        system: &SystemPlan,
        workload: RunWorkload,
        seed: u64,
    ) -> MixedWorkload {
        let operations = system.spec().declared_operations;
        MixedWorkload::from_workloads(system, vec![workload], &operations, seed)
    }

    /// Sets the rates of `parts` from that of the first, and adds a register workload for each of
    /// `operations` and the pinned clients.
    fn from_workloads(
        system: &SystemPlan,
        mut parts: Vec<RunWorkload>,
        operations: &[OptionalOperation],
        seed: u64,
    ) -> MixedWorkload {
        let options = parts[0].options().clone();
        let mut rng = generator(seed, "workload.shares");
        let weights: Vec<u32> = parts.iter().skip(1).map(|_| rng.random_range(1..=4)).collect();
        let total_weight = weights.iter().sum::<u32>().max(1);
        let rate = if options.rate == 0 { FALLBACK_BASE_RATE } else { options.rate };
        let shared = rate / 100 * SECONDARY_RATE_PERCENT;
        for (part, weight) in parts.iter_mut().skip(1).zip(weights) {
            part.options_mut().rate = (shared * weight / total_weight).max(RATE_MIN);
        }
        parts.extend(operations.iter().map(|it| workload_for_operation(*it, &options, rate)));
        let pinned = workload_with_pinned_clients(system, &parts, rate);
        let mut mixed =
            MixedWorkload(parts.into_iter().map(MixedPart::from).chain(pinned).collect());
        mixed.set_seed(seed, |_| false);
        mixed
    }
}

/// Returns a register workload that mostly exercises `operation`. `options` and `rate` are those of
/// the first workload.
fn workload_for_operation(
    operation: OptionalOperation,
    options: &Options,
    rate: u32,
) -> RunWorkload {
    let common = Options {
        ops_per_key: options.ops_per_key.min(OPS_PER_KEY),
        reads_percent: options.reads_percent,
        ..Options::default()
    };
    let share = |percent: u32| (rate / 100 * percent).max(RATE_MIN);
    RunWorkload::Register(match operation {
        // All clients use one key, so that several of them expect the same value at the same time.
        OptionalOperation::Cas => Options {
            clients: CLIENTS_PER_PART + 1,
            clients_per_key: CLIENTS_PER_PART + 1,
            keys_at_once: 1,
            cas_percent: 80,
            rate: share(25),
            ..common
        },
        OptionalOperation::Delete => Options {
            clients: CLIENTS_PER_PART,
            clients_per_key: CLIENTS_PER_PART,
            deletes_percent: 35,
            rate: share(15),
            ..common
        },
    })
}

/// Returns an extra workload in which each node has its own reader and writer. Returns `None` if
/// that is unnecessary, because there is only one node or all clients stay on their nodes anyway.
///
/// It prefers sets to registers: a lost update stays visible in a set, but in a register the next
/// write hides it.
fn workload_with_pinned_clients(
    system: &SystemPlan,
    workloads: &[RunWorkload],
    rate: u32,
) -> Option<MixedPart> {
    let has = |kind: &WorkloadKind| {
        workloads.iter().any(|part| part.object_workload_kind() == Some(*kind))
            && system.settings().promise_for(kind.name()).is_claimed
    };
    let kind = [WorkloadKind::Set, WorkloadKind::Register].into_iter().find(has)?;
    let clients = 2 * system.n_nodes_for_clients().min(PINNED_NODES_MAX);
    let options = Options {
        clients,
        clients_per_key: clients,
        ops_per_key: 2 * OPS_PER_KEY,
        rate: (rate / 100 * PINNED_RATE_PERCENT * clients).max(RATE_MIN),
        ..Options::default()
    };
    let is_needed =
        system.n_nodes_for_clients() > 1 && NodeBinding::default_for(system) != NodeBinding::Node;
    is_needed.then(|| MixedPart { workload: RunWorkload::from_kind(kind, options), posted: true })
}

/// Returns the workloads that `system` supports. The first uses `options` as given. The others use
/// a fixed, small number of clients and of operations per key.
fn supported_workloads(system: &SystemPlan, options: &Options) -> Vec<RunWorkload> {
    let small_options = Options {
        clients: CLIENTS_PER_PART,
        clients_per_key: CLIENTS_PER_PART,
        ops_per_key: OPS_PER_KEY,
        retry: RetryPolicy::None,
        cas_percent: 0,
        deletes_percent: 0,
        ..options.clone()
    };
    let spec = system.spec();
    if let Some(declared) = spec.declared_workloads {
        let to_workload = |(index, name): (usize, &str)| {
            let options = if index == 0 { options } else { &small_options };
            RunWorkload::from_name(name, options.clone())
        };
        let declared: Vec<RunWorkload> =
            declared.into_iter().enumerate().filter_map(to_workload).collect();
        return if declared.is_empty() {
            vec![RunWorkload::Register(options.clone())]
        } else {
            declared
        };
    }
    let has = |functions: &[ClientFunction]| functions.iter().all(|f| spec.operations.contains(f));
    let mut kinds = vec![RunWorkload::Register(options.clone())];
    // With idempotency keys, all retries of a request count as one operation.
    let retry =
        if spec.supports_idempotency_keys { RetryPolicy::Idempotent } else { RetryPolicy::None };
    // Declared operations get their workloads from `workload_for_operation`.
    let declared = &spec.declared_operations;
    if has(&[ClientFunction::Cas]) && !declared.contains(&OptionalOperation::Cas) {
        kinds.push(RunWorkload::Register(Options {
            cas_percent: 50,
            retry,
            ..small_options.clone()
        }));
    }
    if spec.supports_deletes && !declared.contains(&OptionalOperation::Delete) {
        kinds.push(RunWorkload::Register(Options { deletes_percent: 20, ..small_options.clone() }));
    }
    if has(&[ClientFunction::Increment, ClientFunction::ReadCounter]) {
        kinds.push(RunWorkload::Counter(Options { retry, ..small_options.clone() }));
    }
    if has(&[ClientFunction::AddElement, ClientFunction::ReadSet]) {
        kinds.push(RunWorkload::from_kind(WorkloadKind::Set, small_options.clone()));
    }
    // Only a cluster file can have SQL, and it declares its workloads.
    for kind in
        TransactionWorkloadKind::ALL.iter().filter(|it| **it != TransactionWorkloadKind::Sql)
    {
        let support = if kind.is_single_op() { &spec.queues_and_locks } else { &spec.transactions };
        let part =
            RunWorkload::from_name(kind.name(), small_options.clone()).filter(|_| support.is_ok());
        kinds.extend(part);
    }
    kinds
}
