//! Selects a run's network back end: the one requested, or else the first that supports the plan's
//! faults on this machine.
//!
//! The order of preference is the kernel network with in-kernel features such as netem, then the
//! switch, then the kernel network with packets queued to Squall (NFQUEUE). The choice is stored in
//! the plan, so that a replay uses the same back end or explains why it cannot.

use std::collections::BTreeMap;

use anyhow::Result;
use squall_nemeses::NetworkKind;
use squall_nemeses::fault::rounds::ROUNDS;
use squall_nemeses::link_control::{ShapingCapabilities, ShapingMechanism};

use super::unsupported_faults::FaultRequestSource;
use crate::host::doctor;
use crate::host::sandbox::availability;
use crate::jobs::replay::original::RunToReplay;
use crate::plan::{RunPlan, why_links_cannot_degrade};
use crate::support::console::stdout;
use crate::support::exit::usage;

/// Probes of the machine's networking support, evaluated only when the result matters.
struct NetworkSupportChecks<A, S> {
    /// Callback that finds out which link faults the `kernel` network back end supports.
    abilities: A,
    /// Callback that checks whether the user-space `switch` network can be used.
    switch: S,
}

/// The selected network back end, and the faults that it does not support.
#[derive(Debug, PartialEq, Eq)]
struct NetworkSelection {
    kind: NetworkKind,
    /// The traffic-shaping features, such as netem, that the `kernel` back end can use on this
    /// host. `None` for the `switch` back end.
    abilities: Option<ShapingCapabilities>,
    /// Unsupported fault kinds, each with the reason.
    unsupported: BTreeMap<String, String>,
}

impl NetworkSelection {
    fn for_switch_network() -> NetworkSelection {
        NetworkSelection {
            kind: NetworkKind::Switch,
            abilities: None,
            unsupported: BTreeMap::new(),
        }
    }

    fn for_kernel_network(
        capabilities: Option<ShapingCapabilities>,
        unsupported: BTreeMap<String, String>,
    ) -> NetworkSelection {
        NetworkSelection { kind: NetworkKind::Kernel, abilities: capabilities, unsupported }
    }
}

/// Selects the plan's network back end, and returns the unsupported fault kinds with the reasons.
///
/// # Errors
/// Fails if the required back end is unavailable to this user, or supports none of the plan's
/// faults.
pub(in crate::cli) fn select_network(plan: &mut RunPlan) -> Result<BTreeMap<String, String>> {
    if availability::is_unconfined() {
        return Ok(plan.faults_that_need_sandbox());
    }
    let probes = NetworkSupportChecks {
        abilities: || doctor::probe_shaping_capabilities(&doctor::Options::default()),
        switch: || {
            squall_nemeses::switch::check_access().map_err(|error| explain_missing_switch(&error))
        },
    };
    let selection = choose_network_back_end(plan, probes)
        .map_err(|why| usage(why, "run `squall doctor` to see the commands that fix this"))?;
    let Some(NetworkSelection { kind, abilities, unsupported }) = selection else {
        return Ok(BTreeMap::new());
    };
    // With failure domains, the kernel network rejects any plan with link faults, even omitted
    // ones. So leave it unset; it is inferred again from the remaining faults.
    if plan.topology.is_none() || kind == NetworkKind::Switch {
        plan.network = Some(kind);
    }
    if stdout::is_verbose()
        && let Some(abilities) = &abilities
    {
        stdout::print_note(&describe_kernel_backend(abilities));
    }
    Ok(unsupported)
}

/// Fits a replay to this machine, and returns the fault kinds that it lacks without the sandbox.
/// `has_program` says that the command line names a program.
pub(in crate::cli) fn adapt_replay_to_host(
    original: &mut RunToReplay,
    has_program: bool,
) -> Result<BTreeMap<String, String>> {
    if original.plan.system.spec().is_existing_cluster || !availability::is_unconfined() {
        reconsider_back_end(&mut original.plan);
        return Ok(BTreeMap::new());
    }
    super::no_sandbox::check_plan(
        &original.plan,
        has_program || !original.named_programs().is_empty(),
    )?;
    let lacking = original.plan.faults_that_need_sandbox();
    let mut adapted = original.plan.clone();
    adapted.kill_where_power_is_unsupported(&lacking);
    let source = FaultRequestSource::Plan("-".as_ref());
    source.refusal(&adapted, &lacking).map_or(Ok(()), Err)?;
    original
        .omissions
        .essential
        .extend(lacking.iter().map(|(kind, why)| format!("`{kind}`, as {why}")));
    Ok(lacking)
}

/// Lets a replay choose its back end again if the original run's is unavailable to this user.
fn reconsider_back_end(plan: &mut RunPlan) {
    let has_switch = || squall_nemeses::switch::check_access().is_ok();
    let lacks_shaping = || {
        let abilities = doctor::probe_shaping_capabilities(&doctor::Options::default());
        !abilities.is_ok_and(|abilities| plan.unsupported_link_faults(&abilities).is_empty())
    };
    let name = match plan.network {
        Some(NetworkKind::Switch) if !has_switch() => "switch",
        Some(NetworkKind::Kernel) if plan.has_link_faults() && has_switch() && lacks_shaping() => {
            "kernel"
        }
        _ => return,
    };
    let adapted = RunPlan { network: None, ..plan.clone() };
    if adapted.validate().is_ok() {
        stdout::print_note(&format!(
            "the original run's network back end `{name}` is unavailable here; choosing another"
        ));
        *plan = adapted;
    }
}

/// Chooses the network back end for `plan`. Returns `None` to keep the default, which suffices if
/// the only network faults are partitions.
fn choose_network_back_end<A, S>(
    plan: &RunPlan,
    probes: NetworkSupportChecks<A, S>,
) -> Result<Option<NetworkSelection>, String>
where
    A: FnOnce() -> Result<ShapingCapabilities, String>,
    S: FnOnce() -> Result<(), String>,
{
    if plan.network_kind() == NetworkKind::Kernel && !plan.has_link_faults() {
        return Ok(None);
    }
    let NetworkSupportChecks { abilities, switch } = probes;
    if plan.pcap
        || plan.has_packet_triggers()
        || plan.has_inter_domain_latency()
        || plan.network == Some(NetworkKind::Switch)
    {
        return switch().map(|()| Some(NetworkSelection::for_switch_network()));
    }
    if plan.prefers_switch() {
        let Err(no_switch) = switch() else {
            return Ok(Some(NetworkSelection::for_switch_network()));
        };
        return select_kernel_network(plan, kernel_abilities(plan, abilities), Some(&no_switch))
            .map(Some);
    }
    let abilities = kernel_abilities(plan, abilities);
    if plan.network == Some(NetworkKind::Kernel) {
        return select_kernel_network(plan, abilities, None).map(Some);
    }
    if let Ok(abilities) = &abilities
        && plan.unsupported_link_faults(&abilities.without_nfqueue()).is_empty()
    {
        return Ok(Some(NetworkSelection::for_kernel_network(
            Some(abilities.clone()),
            BTreeMap::new(),
        )));
    }
    match switch() {
        Ok(()) => Ok(Some(NetworkSelection::for_switch_network())),
        Err(no_switch) => select_kernel_network(plan, abilities, Some(&no_switch)).map(Some),
    }
}

/// Returns the link faults that the `kernel` back end can inject for `plan`, according to `probe`.
fn kernel_abilities(
    plan: &RunPlan,
    probe: impl FnOnce() -> Result<ShapingCapabilities, String>,
) -> Result<ShapingCapabilities, String> {
    let deployment = plan.deployment_features();
    match why_links_cannot_degrade(Some(NetworkKind::Kernel), deployment, plan.overlay) {
        Some(why) => Err(why),
        None => probe(),
    }
}

/// Explains why the user-space `switch` network back end is unavailable. Includes the command that
/// fixes the problem, if one is known.
fn explain_missing_switch(error: &squall_nemeses::Error) -> String {
    match doctor::remedy_command(doctor::Feature::Tun, &doctor::Options::default()) {
        Some(command) => {
            format!("the `switch` network back end needs /dev/net/tun; run `{command}`")
        }
        None => format!("the `switch` network back end needs /dev/net/tun: {error}"),
    }
}

/// Selects the `kernel` network back end, and lists the plan's faults that it cannot inject. Fails
/// if that is all of them.
///
/// The message for such a fault normally suggests the `switch` back end. If
/// `switch_unavailable_reason` is given, it is used as the message instead.
fn select_kernel_network(
    plan: &RunPlan,
    abilities: Result<ShapingCapabilities, String>,
    switch_unavailable_reason: Option<&str>,
) -> Result<NetworkSelection, String> {
    let mut unsupported = match &abilities {
        Ok(abilities) => plan.unsupported_link_faults(abilities),
        Err(why) => {
            plan.link_fault_kinds().into_iter().map(|kind| (kind.to_owned(), why.clone())).collect()
        }
    };
    if plan.has_rounds() {
        unsupported.insert(ROUNDS.name.to_owned(), String::new());
    }
    for why in unsupported.values_mut() {
        match switch_unavailable_reason {
            Some(switch_unavailable_reason) => switch_unavailable_reason.clone_into(why),
            None if abilities.is_ok() => why.push_str("; use `--network switch`"),
            None => {}
        }
    }
    let is_nothing_left = plan.fault_kinds().iter().all(|kind| unsupported.contains_key(*kind));
    match unsupported.first_key_value() {
        Some((kind, why)) if is_nothing_left => Err(format!("fault {kind}: {why}")),
        _ => Ok(NetworkSelection::for_kernel_network(abilities.ok(), unsupported)),
    }
}

fn describe_kernel_backend(abilities: &ShapingCapabilities) -> String {
    let by = match abilities.shaping {
        ShapingMechanism::Netem => "injected by netem",
        ShapingMechanism::Emulated => abilities.shaping.describe(),
    };
    let by = format!("network back end: kernel, with link faults {by}");
    match &abilities.no_netem {
        Some(_) => {
            format!("{by}, because netem is missing; run `squall doctor` to see how to install it")
        }
        None => by,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a plan with faults of a single kind.
    fn plan(kind: &str, network: Option<NetworkKind>) -> RunPlan {
        let mut plan = crate::plan::tests::plan_with_faults(&[kind]);
        plan.network = network;
        plan
    }

    fn netem() -> ShapingCapabilities {
        ShapingCapabilities::all_supported(ShapingMechanism::Netem)
    }

    fn emulated() -> ShapingCapabilities {
        ShapingCapabilities {
            no_netem: Some("none".into()),
            ..ShapingCapabilities::all_supported(ShapingMechanism::Emulated)
        }
    }

    /// Asserts which back end is chosen on a machine with the given probe results.
    fn assert_backend(
        plan: &RunPlan,
        abilities: Result<ShapingCapabilities, &str>,
        switch: Result<(), &str>,
        expected: Result<Option<NetworkKind>, &str>,
    ) {
        let selection = choose_network_back_end(
            plan,
            NetworkSupportChecks {
                abilities: || abilities.map_err(str::to_owned),
                switch: || switch.map_err(str::to_owned),
            },
        );
        let kind = selection.map(|selection| selection.map(|selection| selection.kind));
        assert_eq!(kind, expected.map_err(str::to_owned));
    }

    #[test]
    fn a_plan_without_bad_links_asks_nothing_of_the_machine() {
        assert_backend(&plan("partition", None), Err("not asked"), Err("not asked"), Ok(None));
        assert_backend(
            &plan("kill", Some(NetworkKind::Kernel)),
            Err("not asked"),
            Err("not asked"),
            Ok(None),
        );
    }

    #[test]
    fn the_kernels_network_is_first_where_the_kernel_itself_can_do_it() {
        assert_backend(&plan("delay", None), Ok(netem()), Ok(()), Ok(Some(NetworkKind::Kernel)));
        assert_backend(&plan("rate", None), Ok(emulated()), Ok(()), Ok(Some(NetworkKind::Kernel)));
    }

    #[test]
    fn the_switch_is_second_and_nfqueue_last() {
        assert_backend(&plan("delay", None), Ok(emulated()), Ok(()), Ok(Some(NetworkKind::Switch)));
        assert_backend(&plan("flapping", None), Ok(netem()), Ok(()), Ok(Some(NetworkKind::Switch)));
        assert_backend(
            &plan("delay", None),
            Ok(emulated()),
            Err("no TUN"),
            Ok(Some(NetworkKind::Kernel)),
        );
    }

    #[test]
    fn an_unsupported_fault_reports_why_the_switch_is_missing() {
        let neither = plan("flapping", None);
        assert_backend(&neither, Ok(netem()), Err("no TUN"), Err("fault flapping: no TUN"));
        assert_backend(&neither, Err("no router"), Err("no TUN"), Err("fault flapping: no TUN"));
    }

    #[test]
    fn what_no_network_can_do_here_is_left_out_of_a_plan_that_has_other_faults() {
        let plan = crate::plan::tests::plan_with_faults(&["delay", "flapping", "kill"]);
        let unsupported = |abilities: Result<ShapingCapabilities, &str>| {
            let probes = NetworkSupportChecks {
                abilities: || abilities.map_err(str::to_owned),
                switch: || Err("no TUN".to_owned()),
            };
            let selection = choose_network_back_end(&plan, probes)
                .expect("it can be had")
                .expect("it has faults of links");
            assert_eq!(selection.kind, NetworkKind::Kernel);
            selection.unsupported
        };
        assert_eq!(unsupported(Ok(netem())).into_keys().collect::<Vec<_>>(), ["flapping"]);
        let why = "no TUN".to_owned();
        let both = ["delay", "flapping"].map(|kind| (kind.to_owned(), why.clone()));
        assert_eq!(unsupported(Err("no router")), BTreeMap::from(both));
    }

    #[test]
    fn link_faults_with_racks_need_the_switch() {
        let mut plan = crate::plan::tests::plan_with_faults(&["delay", "kill"]);
        let shape: squall_nemeses::topology::TopologyShape = "5x1".parse().expect("a shape");
        plan.topology = Some(shape.into());
        assert_backend(&plan, Err("not asked"), Ok(()), Ok(Some(NetworkKind::Switch)));
        let probes = NetworkSupportChecks {
            abilities: || Err("not asked".to_owned()),
            switch: || Err("no TUN".to_owned()),
        };
        let selection = choose_network_back_end(&plan, probes)
            .expect("it can be had")
            .expect("it has faults of links");
        let unsupported = BTreeMap::from([("delay".to_owned(), "no TUN".to_owned())]);
        assert_eq!(selection, NetworkSelection::for_kernel_network(None, unsupported.clone()));
        plan.remove_fault_kinds(&unsupported);
        assert_eq!(plan.network_kind(), NetworkKind::Kernel, "what is left is the kernel's");
    }

    #[test]
    fn a_packet_trigger_needs_the_switch() {
        let mut plan = plan("kill", None);
        let when = serde_json::json!({"before-packet": {"from": {"node": "n1"}}});
        plan.schedule[0].when = Some(serde_json::from_value(when).expect("an event"));
        assert_backend(&plan, Err("not asked"), Ok(()), Ok(Some(NetworkKind::Switch)));
        assert_backend(&plan, Err("not asked"), Err("no TUN"), Err("no TUN"));
    }

    #[test]
    fn a_requested_network_is_used_or_refused() {
        let kernel = Some(NetworkKind::Kernel);
        assert_backend(&plan("delay", kernel), Ok(emulated()), Ok(()), Ok(kernel));
        assert_backend(
            &plan("delay", kernel),
            Err("no router"),
            Ok(()),
            Err("fault delay: no router"),
        );
        let switch = Some(NetworkKind::Switch);
        assert_backend(&plan("kill", switch), Err("not asked"), Ok(()), Ok(switch));
        assert_backend(&plan("rate", switch), Ok(netem()), Err("no TUN"), Err("no TUN"));
    }

    #[test]
    fn faults_that_the_requested_network_lacks_are_omitted_with_a_reason() {
        let mut plan = crate::plan::tests::plan_with_faults(&["flapping", "kill"]);
        plan.network = Some(NetworkKind::Kernel);
        let probes = NetworkSupportChecks { abilities: || Ok(netem()), switch: || Ok(()) };
        let selection = choose_network_back_end(&plan, probes)
            .expect("it was asked for")
            .expect("it has faults of links");
        let why = "`--network kernel` cannot inject this fault on this machine (flapping, stalled or duplicating links: not supported by netem); use `--network switch`";
        let unsupported = BTreeMap::from([("flapping".to_owned(), why.to_owned())]);
        assert_eq!(selection, NetworkSelection::for_kernel_network(Some(netem()), unsupported));
    }

    #[test]
    fn the_note_names_what_makes_links_bad_and_why_it_is_not_netem() {
        assert_eq!(
            describe_kernel_backend(&netem()),
            "network back end: kernel, with link faults injected by netem"
        );
        assert_eq!(
            describe_kernel_backend(&emulated()),
            "network back end: kernel, with link faults emulated: htb+statistic+nfqueue, because netem is missing; run `squall doctor` to see how to install it"
        );
    }
}
