//! Decides where the fault `rounds` can run, and what it may do to a store.

use squall_nemeses::fault::rounds::ROUNDS;
use squall_nemeses::{FaultInfo, FaultMechanism, NetworkKind};

use super::schedule::episode::mix::survives_concurrent_kills;
use super::{Overlay, RunPlan, fault_info, omission_reason};
use crate::stores::SystemPlan;

/// Returns whether `info` is the built-in `rounds`, rather than a custom fault of that name.
pub(crate) fn is_rounds(info: &FaultInfo) -> bool {
    info.mechanism == FaultMechanism::Gates
}

/// Returns why a network with these options has no gates, or `None` if it can have them.
pub(crate) fn why_network_has_no_gates(
    network: Option<NetworkKind>,
    has_balancer: bool,
    overlay: Option<Overlay>,
) -> Option<String> {
    let obstacles = [
        (network == Some(NetworkKind::Kernel), "`--network kernel`"),
        (has_balancer, "`--lb`"),
        (overlay.is_some(), "`--overlay`"),
    ];
    let (_, option) = obstacles.into_iter().find(|(is_used, _)| *is_used)?;
    Some(format!("rounds need the network back end `switch`, so they cannot have {option}"))
}

impl SystemPlan {
    /// Returns whether the store claims to serve again by itself after it has lost its majority.
    pub(crate) fn survives_loss_of_majority(&self) -> bool {
        survives_concurrent_kills(self) || self.settings().claims_to_survive(ROUNDS.name)
    }
}

impl RunPlan {
    pub(crate) fn has_rounds(&self) -> bool {
        self.possible_faults().any(|fault| is_rounds(fault.info()))
    }

    /// Returns whether the store supports faults of this kind, and does not disclaim them.
    pub(crate) fn tolerates(&self, kind: &str) -> bool {
        let deployment = self.deployment_features();
        fault_info(kind).is_ok_and(|it| omission_reason(it, &self.system, deployment).is_none())
    }

    /// Returns how often a bout may restart a node. An upgrade restarts the nodes itself.
    pub(crate) fn restarts_per_bout(&self) -> usize {
        if !self.tolerates("kill") || self.upgrade.is_some() {
            0
        } else if survives_concurrent_kills(&self.system) {
            usize::MAX
        } else {
            1
        }
    }

    /// Returns an id above those of all faults in the schedule.
    pub(crate) fn unused_fault_id(&self) -> u64 {
        self.schedule.iter().map(|it| it.id.saturating_add(1)).max().unwrap_or(0)
    }

    pub(super) fn validate_rounds(&self) -> Result<(), String> {
        for bout in self.schedule.iter().filter(|it| is_rounds(it.fault.info())) {
            let problem = if bout.when.is_some() || bout.role.is_some() {
                Some("rounds cannot have `when` or `role`".to_owned())
            } else if bout.episode.as_ref().is_some_and(|step| step.held || step.on.is_some()) {
                Some("rounds cannot have `held` or `on`".to_owned())
            } else {
                why_network_has_no_gates(self.network, self.balancer, self.overlay)
            };
            if let Some(problem) = problem {
                return Err(format!("injection {}: {problem}", bout.id));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use anyhow::Result;

    use super::*;
    use crate::plan::options::run_options::RunOptions;

    fn plan(fields: &str, options: &str) -> Result<RunPlan> {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("store.toml");
        let text = format!("port = 1\nrun = 'serve'\nclient = 'ask'\nleader = 'true'\n{fields}");
        std::fs::write(&file, text).unwrap();
        RunOptions::from_line(&format!("{} --seed 1 {options}", file.display()))?.to_plan()
    }

    #[test]
    fn a_default_run_has_one_bout_and_is_no_longer_for_it() {
        let (with, without) = (plan("", "").unwrap(), plan("disclaims = ['rounds']", "").unwrap());
        assert_eq!(with.schedule.iter().filter(|it| is_rounds(it.fault.info())).count(), 1);
        assert!(!without.has_rounds() && with.last_failover().is_none());
        assert_eq!(with.timing, without.timing);
    }

    #[test]
    fn rounds_keep_to_the_fault_model() {
        for (fields, options) in [
            ("disclaims = ['partition']", ""),
            ("", "--nodes 2"),
            ("", "--network kernel"),
            ("", "--lb"),
        ] {
            assert!(!plan(fields, options).unwrap().has_rounds(), "{fields} {options}");
        }
        let restarts = |fields| plan(fields, "--faults rounds").unwrap().restarts_per_bout();
        assert_eq!([restarts("disclaims = ['kill']"), restarts("")], [0, 1]);
        assert_eq!(restarts("survives = ['power']"), usize::MAX);
    }

    #[test]
    fn a_refusal_of_rounds_names_the_obstacle() {
        let roles = "role.db.count = 3\nrole.db.clients = true\nrole.gate.count = 1";
        for (fields, options, why) in [
            ("", "--nodes 2", "at least 3 nodes"),
            ("", "--network kernel", "`--network kernel`"),
            (roles, "", "several roles"),
        ] {
            let error = plan(fields, &format!("--faults rounds {options}")).unwrap_err();
            assert!(format!("{error:#}").contains(why), "{error:#}");
        }
    }

    #[test]
    fn short_terms_keeps_its_other_faults_where_rounds_cannot_run() {
        let kinds = |plan: RunPlan| plan.requested.join(" ");
        assert!(kinds(plan("", "--faults short-terms --nodes 2").unwrap()).contains("kill"));
        let options = RunOptions::from_line("raft --faults short-terms").unwrap();
        assert!(kinds(options.to_simulated_plan().unwrap()).contains("kill"));
        if squall_nemeses::switch::check_access().is_ok() {
            assert_eq!(kinds(options.to_plan().unwrap()), "rounds");
        }
    }
}
