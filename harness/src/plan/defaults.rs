//! Fills in the fields that a hand-written plan omits, with the same defaults as the command line.
//! Some defaults depend on other fields, so they are applied after parsing and stored with the run.

use serde_json::Value;

use super::{LASTING_KEYS_DEFAULT, NodeBinding, RunPlan, RunTiming, RunWorkload};
use crate::stores::SystemPlan;

/// Default of `--time`.
const DEFAULT_TIME_MS: u64 = 15_000;

impl Default for RunTiming {
    fn default() -> RunTiming {
        RunTiming::from_total(DEFAULT_TIME_MS, super::timing::default_operation_timeout_ms())
    }
}

impl Default for RunWorkload {
    fn default() -> RunWorkload {
        RunWorkload::Register(squall_workloads::Options::default())
    }
}

impl NodeBinding {
    /// Returns the default rule for which node a client sends its requests to. If `system` has a
    /// leader, clients use the leader, because other nodes would reject most requests.
    pub(crate) fn default_for(system: &SystemPlan) -> NodeBinding {
        system.spec().client_binding
    }
}

impl RunPlan {
    /// Applies the defaults for the fields that are absent from `document`, the plan's parsed text.
    pub(super) fn fill_defaults(&mut self, document: &Value) {
        let is_omitted = |field: &str| document.get(field).is_none_or(Value::is_null);
        if is_omitted("bind") {
            self.bind = NodeBinding::default_for(&self.system);
        }
        if is_omitted("workload") && !self.system.has_client() {
            self.workload = RunWorkload::Driver(Default::default());
        }
        if is_omitted("disk_rules") {
            self.disk_rules = self.system.spec().disk_rules;
        }
        if self.is_hand_written(document) {
            for (index, injection) in self.schedule.iter_mut().enumerate() {
                let is_open = document.pointer(&format!("/schedule/{index}/must_fire")).is_none();
                injection.must_fire |= is_open && injection.when.is_some();
            }
        }
        if is_omitted("requested") || self.lacks_requested_kinds() {
            // There are more episodes than a run has time for.
            let has_spares = self.has_episodes() && !is_omitted("requested");
            let n_required = if has_spares { 1 } else { self.schedule.len() };
            for kind in
                self.schedule.iter().take(n_required).map(|injection| injection.fault.kind())
            {
                if !self.requested.iter().any(|known| known == kind) {
                    self.requested.push(kind.to_owned());
                }
            }
        }
        // Generated plans have a `version`; one from before `lasting_keys` existed must keep 0.
        if is_omitted("lasting_keys") && is_omitted("version") {
            self.lasting_keys = LASTING_KEYS_DEFAULT;
        }
        let has_seed = |path: String| {
            let mut tables =
                document.pointer(&path).and_then(Value::as_object).into_iter().flatten();
            tables.any(|(_, it)| it.pointer("/seed").or(it.pointer("/load/seed")).is_some())
        };
        match &mut self.workload {
            RunWorkload::Mixed(mixed) => {
                mixed.set_seed(self.seed, |part| has_seed(format!("/workload/mixed/{part}")))
            }
            single if !has_seed("/workload".into()) => single.set_seed(self.seed),
            _ => {}
        }
        let settings = &document["system"][self.system.name()];
        self.system.fill_omitted_settings(|name| settings.get(name).is_none());
        self.fill_missing_node_orders();
    }

    /// Squall writes its version into a plan, and requests a kind if the plan has faults. Earlier
    /// releases requested none for episodes.
    fn is_hand_written(&self, document: &Value) -> bool {
        let may_be_stored = self.has_episodes() && self.version != crate::support::build::ID;
        document.get("version").is_none() || (self.lacks_requested_kinds() && !may_be_stored)
    }

    fn lacks_requested_kinds(&self) -> bool {
        self.requested.is_empty() && !self.may_request_no_kinds()
    }
}

#[cfg(test)]
mod tests {
    use squall_nemeses::disk::DurabilityRules;

    use super::*;
    use crate::stores::quorum;

    /// A minimal hand-written plan.
    const MINIMAL_PLAN: &str = r#"
squall_plan = 1
seed = 7
[system.raft]
[[schedule]]
id = 0
at_ms = 4000
for_ms = 1000
fault = { kill = { target = "majority" } }
"#;

    #[test]
    fn an_empty_list_of_requested_kinds_means_all_except_in_a_plan_of_an_earlier_release() {
        let requested = |fields: &str| {
            RunPlan::from_toml(&format!("{fields}{MINIMAL_PLAN}")).unwrap().requested
        };
        assert_eq!(requested("requested = []"), ["kill"]);
        assert_eq!(
            requested(&format!("requested = []\nversion = '{}'", crate::support::build::ID)),
            ["kill"]
        );
        assert_eq!(requested("requested = ['pause']"), ["pause"]);
        assert!(requested("requested = []\nversion = '0.2.3'").is_empty());
    }

    #[test]
    fn a_minimal_plan_gets_the_defaults_of_the_command_line() {
        let plan = RunPlan::from_toml(MINIMAL_PLAN).expect("all else has a usual value");
        let args = ["raft", "--seed=7", "--faults=none", "--workload=register"].map(String::from);
        let mut generated = crate::plan::options::plan::plan_from_args(&args).expect("a plan");
        generated.requested = vec!["kill".into()];
        generated.schedule.clone_from(&plan.schedule);
        assert_eq!(plan, generated);
        assert_eq!(plan.workload.options().seed, 7);
        assert_eq!(
            RunPlan::from_json(&plan.to_json()),
            Ok(plan),
            "and what is stored of it says all of that"
        );
    }

    #[test]
    fn omitted_quorums_are_majorities_of_the_replicas() {
        let settings = |text: &str| {
            let plan = RunPlan::from_toml(
                &MINIMAL_PLAN.replace("[system.raft]", &format!("[system.quorum]\n{text}")),
            );
            match plan.expect("a plan").system {
                SystemPlan::Quorum(quorum::QuorumSettings { nodes, n, r, w, .. }) => {
                    (nodes, n, r, w)
                }
                other => panic!("{other:?}"),
            }
        };
        assert_eq!(settings(""), (5, 3, 2, 2));
        assert_eq!(settings("n = 5"), (5, 5, 3, 3));
        assert_eq!(settings("nodes = 2"), (2, 2, 2, 2));
        assert_eq!(settings("r = 1"), (5, 3, 1, 2));
        let none = MINIMAL_PLAN.replace("[system.raft]", "[system.quorum]\nr = 0");
        let error = RunPlan::from_toml(&none).expect_err("nobody replies");
        assert!(error.contains("--r 0: the read quorum must be between 1 and"), "{error}");
    }

    #[test]
    fn explicit_values_are_kept() {
        let explicit = "bind = \"any\"\nrequested = ['pause', 'kill']\nworkload = { set = { seed = 0 } }\ntiming = { storm_ms = 9000 }\n[system.raft]";
        let plan =
            RunPlan::from_toml(&MINIMAL_PLAN.replace("[system.raft]", explicit)).expect("a plan");
        assert_eq!(
            (plan.bind, plan.requested.len(), plan.workload.options().seed),
            (NodeBinding::Any, 2, 0)
        );
        assert_eq!((plan.workload.name(), plan.timing.storm_ms), ("set", 9_000));
        assert_eq!(plan.timing.warm_up_ms, RunTiming::default().warm_up_ms);
    }

    #[test]
    fn each_part_of_a_mixed_workload_keeps_the_seed_that_it_has() {
        let parts = "register = {}\n[[workload.mixed]]\nset = { seed = 102 }";
        let plan =
            RunPlan::from_toml(&format!("{MINIMAL_PLAN}[[workload.mixed]]\n{parts}")).unwrap();
        let seeds = plan.workload.component_workloads().into_iter().map(|it| it.options().seed);
        assert_eq!(Vec::from_iter(seeds), [7, 102]);
    }

    #[test]
    fn disk_rules_default_to_those_of_the_system() {
        let rules = |text: &str| {
            RunPlan::from_toml(&MINIMAL_PLAN.replace("[system.raft]", text))
                .map(|plan| plan.disk_rules)
        };
        assert_eq!(rules("[system.raft]"), Ok(DurabilityRules::PosixStrict));
        assert_eq!(
            rules("[system.etcd]"),
            Ok(DurabilityRules::Ext4Ordered),
            "etcd does not sync the folder of its log"
        );
        assert_eq!(
            rules("disk_rules = \"posix-strict\"\n[system.etcd]"),
            Ok(DurabilityRules::PosixStrict)
        );
    }

    #[test]
    fn a_stored_plan_that_is_older_than_lasting_keys_has_none() {
        let lasting = |text: &str| RunPlan::from_toml(text).expect("a plan").lasting_keys;
        assert_eq!(lasting(MINIMAL_PLAN), LASTING_KEYS_DEFAULT);
        let stored = MINIMAL_PLAN.replace("seed = 7", "seed = 7\nversion = \"0.1.0\"");
        assert_eq!(lasting(&stored), 0, "its clients do what they did");
        let explicit = MINIMAL_PLAN.replace("seed = 7", "seed = 7\nlasting_keys = 3");
        assert_eq!(lasting(&explicit), 3);
    }

    #[test]
    fn a_zero_start_bound_is_rejected() {
        let error = RunPlan::from_toml(
            &MINIMAL_PLAN
                .replace("[system.raft]", "timing = { start_bound_ms = 0 }\n[system.raft]"),
        )
        .expect_err("no time");
        assert!(error.contains("`start_bound_ms` is 0"), "{error}");
    }

    #[test]
    fn a_zero_duration_is_rejected_unless_the_fault_is_momentary() {
        let without = MINIMAL_PLAN.replace("for_ms = 1000", "for_ms = 0");
        let error = RunPlan::from_toml(&without).expect_err("nothing could be seen");
        assert_eq!(
            error,
            "line 6, column 1: injection 0: `for_ms` is 0, but a `kill` fault needs a duration so that its effect can be verified; set `for_ms` to at least 1"
        );
        let transfer =
            without.replace("kill = { target = \"majority\" }", "transfer = { target = \"any\" }");
        assert_eq!(
            RunPlan::from_toml(&transfer).map(|plan| plan.schedule[0].for_ms),
            Ok(0),
            "nothing of it is to be healed"
        );
    }

    #[test]
    fn the_schema_requires_only_the_fields_of_a_minimal_plan() {
        let schema: Value = serde_json::from_str(&RunPlan::schema()).expect("JSON");
        let required =
            |of: &Value| of.get("required").cloned().unwrap_or_else(|| serde_json::json!([]));
        assert_eq!(required(&schema), serde_json::json!(["squall_plan", "seed", "system"]));
        for name in ["bind", "disk_rules"] {
            let property = &schema["properties"][name];
            assert!(
                property["description"].is_string() && property["default"].is_null(),
                "it depends on the system: {property}"
            );
        }
        let defs = schema["$defs"].as_object().expect("types");
        for name in ["Timing", "Options", "Settings", "Settings2", "Settings3"] {
            assert_eq!(required(&defs[name]), serde_json::json!([]), "{name}");
        }
        assert_eq!(
            required(&defs["Injection"]),
            serde_json::json!(["id", "at_ms", "for_ms", "fault"])
        );
        let enum_values = |name: &str| {
            defs[name]["oneOf"]
                .as_array()
                .and_then(|variants| variants.last()?.get("enum").cloned())
        };
        let alone = ["any", "follower", "newest", "coordinator", "minority", "majority"];
        assert_eq!(enum_values("TargetChoice"), Some(serde_json::json!(alone)));
        assert_eq!(enum_values("Hits"), Some(serde_json::json!(["minority", "majority"])));
    }
}
