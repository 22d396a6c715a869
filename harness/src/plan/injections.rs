//! Validates the injections of a hand-written plan, so that one that could only be skipped is
//! rejected before the run starts.

use squall_nemeses::{Capability, ClusterLayout, FaultMechanism, NodeRoleQuery};

use super::kinds::unsupported_reason;
use super::{FaultInjection, RunPlan};
use crate::plan::schedule::trigger::FaultTrigger;
use crate::stores::roles::NodeRole;

impl FaultInjection {
    /// Returns the information, such as the leader, that must be looked up to choose this
    /// injection's targets.
    pub(crate) fn roles_to_look_up(&self) -> NodeRoleQuery {
        match self.struck {
            None => self.fault.role_query(),
            Some(_) => self.fault.role_query_for_replay(),
        }
    }

    /// Checks this injection's fault, targets, trigger and timing against the plan.
    pub(super) fn validate(
        &self,
        plan: &RunPlan,
        layout: ClusterLayout<'_>,
        roles: &[NodeRole],
    ) -> Result<(), String> {
        let kind = self.fault.kind();
        if let Some(why) =
            unsupported_reason(self.fault.info(), &plan.system, plan.deployment_features())
        {
            return Err(format!("{kind}: {why}"));
        }
        self.check_roles(plan).map_err(|error| format!("{kind}: {error}"))?;
        self.validate_scope(roles)?;
        self.fault
            .validate(ClusterLayout { nodes: &self.nodes_in_scope(roles), ..layout })
            .map_err(|error| match &self.role {
                Some(role) => format!("in the role `{role}`: {error}"),
                None => error,
            })?;
        if let Some(targets) = &self.struck {
            let all = plan.node_names();
            let unknown =
                targets.nodes.iter().chain(&targets.spares).find(|node| !all.contains(node));
            if let Some(unknown) = unknown {
                return Err(format!(
                    "`struck`: unknown node `{unknown}`; the nodes are {}",
                    all.join(", ")
                ));
            }
            for (index, node) in targets.nodes.iter().enumerate() {
                if targets.nodes[..index].contains(node) {
                    return Err(format!("`struck`: `{node}` is listed twice"));
                }
            }
        }
        let can_repeat = self.fault.mechanism() == FaultMechanism::Commands;
        if self.repeat_ms.is_some_and(|ms| !can_repeat || !(1..=super::DAY_MS).contains(&ms)) {
            return Err(
                "`repeat_ms` needs a custom fault, and a time between 1 ms and one day".into()
            );
        }
        if let Some(when) = &self.when {
            when.validate(&plan.system, layout.nodes)?;
        }
        let (from_ms, to_ms) =
            (plan.timing.warm_up_ms, plan.timing.warm_up_ms + plan.timing.storm_ms);
        let fault_phase = from_ms..=to_ms;
        if self.for_ms == 0 && !self.fault.is_momentary() {
            return Err(format!(
                "`for_ms` is 0, but a `{kind}` fault needs a duration so that its effect can be \
                 verified; set `for_ms` to at least 1"
            ));
        }
        if !fault_phase.contains(&self.at_ms)
            || !fault_phase.contains(&self.at_ms.saturating_add(self.for_ms))
        {
            return Err(format!(
                "the fault must begin and end within the fault phase, which lasts from {from_ms} \
                 to {to_ms} ms"
            ));
        }
        Ok(())
    }

    /// Checks that the targeted role, such as the leader, can exist in this system.
    fn check_roles(&self, plan: &RunPlan) -> Result<(), String> {
        let lookups = self.roles_to_look_up();
        let (capabilities, system) = (plan.system.capabilities(), plan.system.name());
        match lookups.required_capabilities().into_iter().find(|need| !capabilities.contains(need))
        {
            Some(Capability::Replicas) => {
                return Err(format!(
                    "the target is the coordinator of a key, but {system} has no coordinators"
                ));
            }
            Some(need) => {
                return Err(format!(
                    "cannot select the fault's target, because {system} cannot {need}"
                ));
            }
            None => {}
        }
        match &self.when {
            None if lookups.source => {
                Err("the fault targets `source` (the node that triggered it) but has no trigger; \
                     add a `when` field, or change the target"
                    .into())
            }
            Some(FaultTrigger::Operations { .. }) if lookups.source => {
                Err("the fault targets `source` (the node that triggered it), but the trigger \
                     `operations` does not occur on a specific node; change the target"
                    .into())
            }
            _ => Ok(()),
        }
    }
}
