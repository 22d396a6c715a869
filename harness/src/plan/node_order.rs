//! Fills in the node orders that a hand-written plan omits, which rank the candidate targets of a
//! fault. They are generated from the seed when the plan is read, and stored with the run.

use super::RunPlan;
use crate::support::seed::{generator, shuffle};

impl RunPlan {
    /// Generates each omitted node order from the seed and the injection's ID alone, so that other
    /// injections do not affect it.
    pub(super) fn fill_missing_node_orders(&mut self) {
        // Do not allocate orders for an invalid node count; validation rejects the plan later.
        if self.system.validate().is_err() {
            return;
        }
        let roles = self.system.roles();
        for injection in &mut self.schedule {
            let nodes = injection.nodes_in_scope(&roles);
            let Some(order) = injection.fault.unset_target_order_mut() else { continue };
            let mut rng = generator(self.seed, &format!("order.{}", injection.id));
            *order = nodes;
            shuffle(order, &mut rng);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::tests::plan_with_faults;
    use super::*;

    fn read(seed: u64, faults: &[Value]) -> RunPlan {
        let mut plan = serde_json::to_value(plan_with_faults(&[])).expect("JSON");
        plan["seed"] = json!(seed);
        let injection = |(id, fault): (usize, &Value)| json!({"id": id, "at_ms": 3_000, "for_ms": 500, "fault": fault});
        plan["schedule"] = faults.iter().enumerate().map(injection).collect();
        RunPlan::from_json(&plan.to_string()).expect("a plan")
    }

    #[test]
    fn too_many_nodes_are_refused_before_they_are_listed() {
        for system in ["raft", "quorum", "etcd"] {
            let text =
                format!("squall_plan = 1\nseed = 7\n[system.{system}]\nnodes = {}", u32::MAX);
            let error = RunPlan::from_toml(&text).expect_err("too many nodes");
            assert!(error.ends_with("the number of nodes must be between 1 and 100"), "{error}");
        }
    }

    #[test]
    fn an_omitted_order_depends_only_on_the_seed_and_the_injection_id() {
        let kill = json!({"kill": {"target": "majority"}});
        let all = [
            kill.clone(),
            json!({"power": {"hits": "minority"}}),
            json!({"partition": {"shape": {"halves": {}}}}),
            kill,
        ];
        let plan = read(7, &all);
        let order = |plan: &RunPlan, at: usize| {
            serde_json::to_value(&plan.schedule[at].fault).expect("JSON")
        };
        let generated = order(&plan, 0)["kill"]["target"]["majority"]["order"].clone();
        let mut names: Vec<String> = serde_json::from_value(generated.clone()).expect("names");
        names.sort();
        assert_eq!(names, crate::plan::node_names(5));
        assert_eq!(order(&read(7, &all), 0), order(&plan, 0), "the same seed");
        assert_eq!(order(&read(7, &all[..1]), 0), order(&plan, 0), "whatever else there is");
        assert_ne!(order(&plan, 3), order(&plan, 0), "another injection");
        assert_ne!(order(&read(8, &all), 0), order(&plan, 0), "another seed");
        assert_eq!(
            RunPlan::from_json(&plan.to_json()),
            Ok(plan),
            "what was drawn stands in the plan"
        );
    }

    #[test]
    fn an_explicit_order_is_kept() {
        let explicit = json!({"pause": {"target": {"minority": {"order": ["n5", "n4", "n3", "n2", "n1"], "leader": false}}}});
        let mut plan = read(7, &[json!({"pause": {"target": "minority"}})]);
        assert!(plan.schedule[0].fault.unset_target_order_mut().is_none());
        let system = serde_json::from_value(json!({"raft": {"nodes": 5}})).expect("a system");
        plan.system = system;
        plan.schedule[0].fault = serde_json::from_value(explicit.clone()).expect("a fault");
        let read = RunPlan::from_json(&plan.to_json()).expect("a plan");
        assert_eq!(serde_json::to_value(&read.schedule[0].fault).expect("JSON"), explicit);
    }
}
