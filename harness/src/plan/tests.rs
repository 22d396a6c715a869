//! Tests of plan files: round trips through JSON and TOML, defaults, the schema, and error
//! locations.

use super::*;
use crate::stores::quorum::{QuorumSettings, VersionSchemeOption};

fn sample_plan() -> RunPlan {
    plan_with_faults(&["partition", "kill", "pause"])
}

/// Generates a plan for a five-node quorum store with faults of the given kinds.
pub(crate) fn plan_with_faults(kinds: &[&str]) -> RunPlan {
    let system = SystemPlan::Quorum(QuorumSettings {
        nodes: 5,
        n: 3,
        r: 2,
        w: 2,
        write_back: true,
        versions: VersionSchemeOption::Quorum,
        extras: Default::default(),
        domains: Default::default(),
        clock_offset_ms: Default::default(),
        bug: None,
    });
    RunPlan::generate(PlanOptions {
        seed: 7,
        system,
        workload: RunWorkload::Register(squall_workloads::Options {
            seed: 7,
            ..Default::default()
        }),
        bind: NodeBinding::Node,
        timing: RunTiming::from_total(15_000, 1_000),
        faults: ScheduleRecipe::from(kinds.iter().map(ToString::to_string).collect::<Vec<_>>()),
        network: None,
        pcap: false,
        topology: None,
        spares: None,
    })
    .expect("every kind finds a place")
}

fn generate_schedule(seed: u64, plan: &RunPlan) -> Vec<FaultInjection> {
    schedule::generate(
        seed,
        (&plan.system, plan.topology.as_ref()),
        &plan.timing,
        &ScheduleRecipe::from(plan.requested.clone()),
    )
    .expect("every kind finds a place")
}

#[test]
fn a_generated_plan_round_trips_through_json() {
    let generated = sample_plan();
    assert_eq!(RunPlan::from_json(&generated.to_json()), Ok(generated));
}

#[test]
fn a_plan_in_toml_is_the_same_plan() {
    let generated = sample_plan();
    assert_eq!(RunPlan::from_toml(&generated.to_toml()), Ok(generated));
}

#[test]
fn an_error_in_toml_is_reported_with_its_line_and_column() {
    let text = sample_plan().to_toml();
    let typo = RunPlan::from_toml(&text.replacen("for_ms", "for_mss", 1)).expect_err("a typo");
    let line = text.lines().position(|line| line.starts_with("for_ms")).expect("a length") + 1;
    assert!(
        typo.starts_with(&format!(
            "line {line}, column 1: unknown field `for_mss`; did you mean `for_ms`?"
        )) && !typo.contains('\n'),
        "{typo}"
    );
    let broken =
        RunPlan::from_toml(&text.replacen("[timing]", "[timing", 1)).expect_err("no table");
    let line = text.lines().position(|line| line == "[timing]").expect("lengths") + 1;
    assert!(
        broken.starts_with(&format!("line {line}, column ")) && !broken.contains('\n'),
        "{broken}"
    );
    let wrong = RunPlan::from_toml(&text.replacen("r = 2", "r = 9", 1)).expect_err("a wrong value");
    let line = text.lines().position(|line| line == "r = 2").expect("a setting") + 1;
    assert!(wrong.starts_with(&format!("line {line}, column 1: --r 9")), "{wrong}");
}

#[test]
fn a_variant_without_its_value_is_reported_with_an_example() {
    let toml = format!(
        "{}\n[[schedule]]\nid = 99\nat_ms = 3000\nfor_ms = 500\nfault = {{ power = {{ hits = \"one\" }} }}\n",
        sample_plan().to_toml()
    );
    let line = toml.lines().count();
    let which = "`squall plan --schema` lists the allowed values";
    assert_eq!(
        RunPlan::from_toml(&toml).unwrap_err(),
        format!("line {line}, column 28: `one` needs a value, as in `{{ one = … }}`; {which}")
    );
    let both =
        RunPlan::from_toml(&toml.replace("power =", "pause = { target = \"leader\" }, power ="))
            .unwrap_err();
    assert!(
        both.starts_with(&format!(
            "line {line}, column 9: expected exactly one field here, found several"
        )),
        "{both}"
    );
    let node = RunPlan::from_toml(&toml.replace("\"one\"", "{ one = \"node\" }")).unwrap_err();
    assert!(node.contains("`node` needs a value, as in `{ node = … }`"), "{node}");
    assert_eq!(
        RunPlan::from_toml(&toml.replace("\"one\"", "{ one = \"leader\" }")).unwrap_err(),
        format!(
            "line {}, column 1: injection 99: power: cannot select the fault's target, because quorum cannot report its leader",
            line - 3
        )
    );
    let mut json: serde_json::Value = serde_json::from_str(&sample_plan().to_json()).unwrap();
    json["schedule"][0]["fault"] = serde_json::json!({"power": {"hits": "one"}});
    let error = RunPlan::from_json(&json.to_string()).unwrap_err();
    assert!(error.contains("`one` needs a value, as in `{\"one\": …}`"), "{error}");
}

#[test]
fn a_hand_written_plan_may_omit_fields_with_defaults() {
    let by_hand = |system: &str| {
        let text = format!(
            "squall_plan = 1\nseed = 7\nbind = \"node\"\nrequested = []\nschedule = []\n[workload.register]\nseed = 7\n[timing]\n\
             warm_up_ms = 1000\nstorm_ms = 8000\nrecovery_ms = 1500\n[system.{system}"
        );
        RunPlan::from_toml(&text).expect("all else has a usual value")
    };
    let from_args = |name: &str| {
        crate::plan::options::plan::plan_from_args(&[
            name.to_owned(),
            "--seed=7".into(),
            "--faults=none".into(),
            "--workload=register".into(),
        ])
        .expect("a plan")
    };
    for (system, name) in
        [("raft]", "raft"), ("etcd]", "etcd"), ("quorum]\nn = 3\nr = 2\nw = 2", "quorum")]
    {
        let (written, generated) = (by_hand(system), from_args(name));
        assert_eq!((&written.system, &written.workload), (&generated.system, &generated.workload));
        assert_eq!(written.disk_rules, generated.disk_rules, "{name}");
        assert_eq!(
            RunPlan::from_toml(&written.to_toml()).map(|read| read.disk_rules),
            Ok(written.disk_rules),
            "{name}"
        );
        assert_eq!((written.version, written.generator), (generated.version, generated.generator));
        let bounds = |timing: RunTiming| {
            (timing.operation_timeout_ms, timing.start_bound_ms, timing.recovery_bound_ms)
        };
        assert_eq!(bounds(written.timing), bounds(generated.timing));
    }
    let schema: serde_json::Value = serde_json::from_str(&RunPlan::schema()).expect("JSON");
    let required = |type_name: &str| schema["$defs"][type_name]["required"].clone();
    assert!(
        required("Options").is_null() && required("Timing").is_null(),
        "all of it has a usual value"
    );
    assert!(!schema["required"].as_array().expect("some").contains(&"generator".into()));
}

#[test]
fn the_schema_lists_every_fault_kind_and_rejects_unknown_fields() {
    let schema: serde_json::Value = serde_json::from_str(&RunPlan::schema()).expect("JSON");
    let kinds = schema["$defs"]["Fault"]["oneOf"].as_array().expect("one of the kinds");
    let named: BTreeSet<&str> =
        kinds.iter().filter_map(|kind| kind["required"][0].as_str()).collect();
    let own = "command";
    assert_eq!(named, squall_nemeses::FAULTS.iter().map(|info| info.name).chain([own]).collect());
    assert!(kinds.iter().all(|kind| kind["additionalProperties"] == false));
    assert_eq!(schema["additionalProperties"], false);
    assert_eq!(schema["$schema"], "https://json-schema.org/draft/2020-12/schema");
}

#[test]
fn the_schema_lists_every_trigger() {
    let schema: serde_json::Value = serde_json::from_str(&RunPlan::schema()).expect("JSON");
    let events = schema["$defs"]["When"]["oneOf"].as_array().expect("one of the events");
    let named: Vec<&str> =
        events.iter().filter_map(|event| event["required"][0].as_str()).collect();
    assert_eq!(
        named,
        ["leader-elected", "append", "before-fsync", "crash-point", "before-packet", "operations"]
    );
    let properties = schema["$defs"]["NthPacket"]["properties"].as_object().expect("its words");
    let fields: BTreeSet<&str> = properties.keys().map(String::as_str).collect();
    assert_eq!(fields, BTreeSet::from(["from", "min_bytes", "nth", "to"]));
}

#[test]
fn every_requested_kind_is_scheduled_within_the_fault_phase() {
    for seed in 0..200 {
        let mut options = sample_plan();
        options.schedule = generate_schedule(seed, &options);
        assert_eq!(options.validate(), Ok(()), "seed {seed}");
        for kind in &options.requested {
            assert!(
                options.schedule.iter().any(|injection| injection.fault.kind() == kind),
                "seed {seed}: {kind}"
            );
        }
    }
}

#[test]
fn the_network_is_the_kernels_unless_something_needs_the_switch() {
    let mut plan = sample_plan();
    assert_eq!(plan.network_kind(), NetworkKind::Kernel);
    plan.pcap = true;
    assert_eq!((plan.network_kind(), plan.validate()), (NetworkKind::Switch, Ok(())));
    plan.network = Some(NetworkKind::Kernel);
    assert_eq!(
        plan.validate().unwrap_err(),
        "`pcap`: packet capture needs the network back end `switch`; use `--network switch`"
    );
    plan.pcap = false;
    plan.requested = vec!["delay".into()];
    plan.schedule = generate_schedule(7, &plan);
    assert_eq!(plan.validate(), Ok(()), "what a kernel can do is found out on its machine");
    plan.network = None;
    assert_eq!((plan.network_kind(), plan.validate()), (NetworkKind::Switch, Ok(())));
    plan.requested = vec!["kill".into()];
    plan.schedule = generate_schedule(7, &plan);
    assert_eq!(plan.network_kind(), NetworkKind::Kernel);
    plan.schedule[0].when =
        Some(serde_json::from_str(r#"{"before-packet":{"nth":3}}"#).expect("an event"));
    assert_eq!((plan.network_kind(), plan.validate()), (NetworkKind::Switch, Ok(())));
    plan.network = Some(NetworkKind::Kernel);
    assert_eq!(
        plan.validate().unwrap_err(),
        "`before-packet`: this trigger needs the network back end `switch`; remove `network` from the plan to select it automatically"
    );
    plan.network = None;
}

#[test]
fn an_invalid_value_is_reported_with_its_location() {
    let text = sample_plan().to_json();
    let wrong = [
        (text.replacen("\"partition\"", "\"partitoin\"", 1), "partitoin"),
        (text.replacen("\"r\": 2", "\"r\": 9", 1), "--r 9"),
        (text.replacen("\"at_ms\": ", "\"at_ms\": 9", 1), "injection 0"),
        (text.replacen("\"squall_plan\": 1", "\"squall_plan\": 8", 1), "squall_plan"),
    ];
    for (text, expected) in wrong {
        let error = RunPlan::from_json(&text).expect_err("it is wrong");
        assert!(
            error.starts_with("line ") && error.contains("column ") && error.contains(expected),
            "{error}"
        );
    }
}

#[test]
fn changing_the_fault_kinds_does_not_change_their_times() {
    let (all, fewer) = (sample_plan(), {
        let mut plan = sample_plan();
        plan.requested.truncate(1);
        plan.schedule = generate_schedule(plan.seed, &plan);
        plan
    });
    let times = |plan: &RunPlan| {
        plan.schedule
            .iter()
            .map(|injection| (injection.at_ms, injection.for_ms))
            .collect::<Vec<_>>()
    };
    assert_eq!(times(&all), times(&fewer), "kinds do not move times");
}
