//! Reconstructs a run's plan from its history alone: the settings, the faults with their targets,
//! and the operations.
//!
//! Squall's histories store their settings as data, along with the seed that generated the
//! operations. Older ones describe their settings in text. For a history from another tool, the
//! user names the system, and the operations are replayed one by one.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, anyhow};
use squall_checker::check::timeline::{self, Timeline};
use squall_checker::check::upgrade::UpgradeRecord;
use squall_checker::history::History;
use squall_checker::history::mark::{HistoryHeader, MODEL};
use squall_checker::history::operation::{OpFunction, Operation, Outcome};
use squall_checker::model::ModelValue;
use squall_checker::sorting::{self, LightSort as _};
use squall_nemeses::{Fault, FaultReceipt, RecordedTargets};
use squall_workloads::WorkloadKind;

use crate::codec;
use crate::exit::usage;
use crate::options::run_options::RunOptions;
use crate::plan::scope::FaultScope;
use crate::plan::{
    FaultInjection, MIXED, PLAN_FIELD, RunPlan, RunTiming, ScriptedFunction, ScriptedOperation,
    recorded_episode_steps,
};

const NS_PER_MS: u64 = 1_000_000;

/// Maximum number of operations replayed one by one.
const SCRIPT_MAX: usize = 300_000;

/// A plan reconstructed from a history.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ReconstructedPlan {
    pub(crate) plan: RunPlan,
    /// One sentence for each part of the history that cannot be replayed.
    pub(crate) omissions: Vec<String>,
}

/// Reconstructs the plan that replays `history`. `args` are the user's options for `squall run`,
/// which override the settings in the history.
///
/// # Errors
/// Returns a usage error if neither the history nor `args` names the system.
pub(crate) fn reconstruct_plan(history: &History, args: &[String]) -> Result<ReconstructedPlan> {
    let header = history.header.as_ref();
    let stored = header.and_then(|header| header.extra.get(PLAN_FIELD)).filter(|_| args.is_empty());
    let mut omissions = Vec::new();
    let timeline = Timeline::from_history(history);
    let began_ns = timeline
        .phase_began_ns("warm-up")
        .or_else(|| history.operations.iter().map(|operation| operation.invoked_ns).min())
        .unwrap_or(0);
    let stored = stored.map(|settings| RunPlan::from_header_settings(settings.clone()));
    let mut plan = match stored {
        Some(Ok(plan)) => plan,
        // The settings are missing or unusable (no seed, for example), but the operations remain.
        unread => {
            let run_args = merge_run_args(header, args);
            let run_args =
                run_args.map_err(|error| unread.and_then(Result::err).unwrap_or(error))?;
            let mut plan = run_args.to_plan()?;
            plan.timing = recorded_timing(history, &timeline, began_ns, plan.timing);
            plan.lasting_keys = 0;
            add_recorded_operations(&mut plan, history, &timeline, began_ns, &mut omissions);
            plan
        }
    };
    plan.require_operations_tested_in(history);
    let origin_ns = plan.schedule_origin_ns(history, &timeline).unwrap_or(began_ns);
    restore_schedule(&mut plan, (history, &timeline), origin_ns, &mut omissions);
    for (_, step) in recorded_episode_steps(history).iter().filter(|_| plan.aimed_clients) {
        let restored = plan.schedule.iter_mut().filter(|injection| injection.id == step.id);
        restored.for_each(|injection| injection.quiet = step.quiet);
    }
    plan.validate()
        .map_err(|error| anyhow!("the plan reconstructed from this history is invalid: {error}"))?;
    Ok(ReconstructedPlan { plan, omissions })
}

/// Merges the user's `args` with the settings in `header`.
fn merge_run_args(header: Option<&HistoryHeader>, args: &[String]) -> Result<RunOptions> {
    let mut merged = RunOptions::parse_for_job(args)?;
    if let Some(header) = header.filter(|_| merged.test.system.is_none()) {
        merged = merged.or(&RunOptions::parse(&run_args_from_system_description(&header.system))?);
    }
    if merged.test.system.is_none() {
        return Err(usage(
            "this history does not specify which system it was recorded from",
            "name the system at the end of the command, for example `-- etcd --serializable`",
        ));
    }
    // Operations can be replayed one by one if they all belong to one model.
    let workload = header.and_then(|header| match &*header.workload {
        "" => None,
        MIXED => header.extra.get(MODEL).map_or(Some(MIXED), |model| model.as_str()),
        name => Some(name),
    });
    merged.test.workload.get_or_insert(workload.unwrap_or(WorkloadKind::Register.name()).into());
    merged.test.seed.get_or_insert(header.map_or(1, |header| header.seed.max(1)));
    // The history's own faults are added to the plan later.
    merged.test.faults.get_or_insert("none".into());
    Ok(merged)
}

/// Converts a header's system description, such as `quorum N=3 R=1 W=1 no write-back, 5
/// nodes`, to arguments of `squall run`.
fn run_args_from_system_description(system: &str) -> Vec<String> {
    let Some(name) = system.split([' ', ',']).next().filter(|name| !name.is_empty()) else {
        return Vec::new();
    };
    let mut args = vec![name.to_owned()];
    let numbers = ["N", "R", "W"].map(|name| (name, name.to_lowercase()));
    for part in system.split([' ', ',']) {
        if let Some((_, flag, value)) = numbers.iter().find_map(|(name, flag)| {
            let value = part.strip_prefix(name)?.strip_prefix('=')?;
            Some((name, flag, value))
        }) {
            args.push(format!("--{flag}={value}"));
        }
    }
    let before = |word: &str| {
        let (before, _) = system.split_once(word)?;
        before.trim_end().rsplit([' ', ',']).next().map(str::to_owned)
    };
    args.extend(before(" nodes").map(|nodes| format!("--nodes={nodes}")));
    args.extend(system.contains("no write-back").then(|| "--no-write-back".into()));
    args.extend(system.contains("serializable").then(|| "--serializable".into()));
    if name == "quorum" {
        args.extend(before(" versions").map(|scheme| format!("--versions={scheme}")));
    }
    if name == "raft" {
        args.extend(before(" reads").map(|mode| format!("--read-mode={mode}")));
    }
    args
}

/// Recovers the duration of each phase from the history.
fn recorded_timing(
    history: &History,
    timeline: &Timeline,
    began_ns: u64,
    defaults: RunTiming,
) -> RunTiming {
    let phase = |name: &str| timeline.phase_began_ns(name);
    let last_ns = history.operations.iter().map(|operation| operation.invoked_ns).max();
    let end_ns = phase("final").or(last_ns).unwrap_or(began_ns);
    let lasted = |from: u64, to: u64| to.saturating_sub(from) / NS_PER_MS;
    match (phase("storm"), phase("recovery")) {
        (Some(storm_ns), Some(recovery_ns)) => RunTiming {
            warm_up_ms: lasted(began_ns, storm_ns),
            storm_ms: lasted(storm_ns, recovery_ns).max(1),
            recovery_ms: lasted(recovery_ns, end_ns),
            ..defaults
        },
        _ => RunTiming {
            warm_up_ms: 0,
            storm_ms: lasted(began_ns, end_ns).max(1),
            recovery_ms: 1_000,
            ..defaults
        },
    }
}

/// Schedules the history's faults at the times when they took effect, against the same targets.
fn restore_schedule(
    plan: &mut RunPlan,
    (history, timeline): (&History, &Timeline),
    began_ns: u64,
    omissions: &mut Vec<String>,
) {
    let end_ms = plan.timing.warm_up_ms + plan.timing.storm_ms;
    let restart_ns = timeline.last_restart_ns();
    let to_injection = |injected: &timeline::InjectionRecord| -> Option<FaultInjection> {
        let fault: Fault = codec::from_value(injected.asked.as_ref()?).ok()?;
        let receipt: FaultReceipt = codec::from_value(injected.resolved.as_ref()?).ok()?;
        let (from_ns, to_ns) = (injected.applied_ns?, injected.heal_asked_ns?);
        let after_final_reads = restart_ns.is_some_and(|it| from_ns >= it);
        let at_ms =
            if after_final_reads { 0 } else { from_ns.saturating_sub(began_ns) / NS_PER_MS };
        let at_ms = at_ms.clamp(plan.timing.warm_up_ms, end_ms.saturating_sub(1));
        let resolved = receipt.resolved;
        Some(FaultInjection {
            after_final_reads,
            struck: Some(RecordedTargets {
                nodes: resolved.nodes,
                spares: resolved.state.joined.into_iter().collect(),
                key: resolved.key,
            }),
            ..FaultInjection::new(
                injected.id,
                at_ms,
                (to_ns.saturating_sub(from_ns) / NS_PER_MS).clamp(1, end_ms - at_ms),
                fault,
            )
        })
    };
    let (mut schedule, mut scopes) = (Vec::new(), FaultScope::from_history(history));
    // The plan's stages repeat the faults that belong to them.
    let upgrade = UpgradeRecord::from_history(history).filter(|_| plan.upgrade.is_some());
    let ids = ..upgrade.map_or(u64::MAX, |it| it.first_fault);
    for injected in timeline.injected().filter(|it| ids.contains(&it.id)) {
        match to_injection(injected) {
            Some(injection) => {
                schedule.push(injection.with_scope(scopes.remove(&injected.id).unwrap_or_default()))
            }
            None => omissions.push(format!("{} cannot be replayed", injected.name())),
        }
    }
    schedule.light_sort_by_key(|it| (it.after_final_reads, it.at_ms, it.id));
    plan.spares = plan.spares.max(
        schedule
            .iter()
            .flat_map(|injection| injection.struck.iter())
            .map(|targets| targets.spares.len() as u32)
            .max()
            .unwrap_or(0),
    );
    let kinds: BTreeSet<&str> =
        sorting::collect_set(schedule.iter().map(|injection| injection.fault.kind()));
    plan.requested = kinds.into_iter().map(str::to_owned).collect();
    plan.schedule = schedule;
}

/// Adds the recorded workload operations to the plan's script, each for its original client.
fn add_recorded_operations(
    plan: &mut RunPlan,
    history: &History,
    timeline: &Timeline,
    load_start_ns: u64,
    omissions: &mut Vec<String>,
) {
    if plan.workload.is_transactional_or_mixed() {
        return omissions.push(
            "the recorded transactions are not replayed; new transactions are generated from \
                 the seed"
                .into(),
        );
    }
    let end_ns = timeline.phase_began_ns("final").unwrap_or(u64::MAX);
    let load: Vec<&Operation> =
        history.operations.iter().filter(|operation| operation.invoked_ns < end_ns).collect();
    let client_of = client_index_mapper(history.header.as_ref(), &load);
    let mut unknown: BTreeMap<&str, usize> = BTreeMap::new();
    let mut script = Vec::new();
    for operation in &load {
        let Some(client) = client_of(operation.process) else { continue };
        let Some((f, value, expected)) = scripted_call(history, operation) else {
            *unknown.entry(history.function(operation)).or_default() += 1;
            continue;
        };
        script.push(ScriptedOperation {
            client,
            at_us: operation.invoked_ns.saturating_sub(load_start_ns) / 1_000,
            f,
            key: history.key(operation).unwrap_or("x").to_owned(),
            value,
            expected,
        });
    }
    for (name, count) in unknown {
        omissions.push(format!("{count} `{name}` operations cannot be replayed"));
    }
    script.light_sort_by_key(|scripted| scripted.at_us);
    if script.len() > SCRIPT_MAX {
        omissions.push(format!(
            "{} of {} operations are skipped, because at most {SCRIPT_MAX} can be replayed",
            script.len() - SCRIPT_MAX,
            script.len()
        ));
        script.truncate(SCRIPT_MAX);
    }
    let clients = script.iter().map(|scripted| scripted.client + 1).max().unwrap_or(0);
    plan.workload.options_mut().clients = clients.max(3);
    plan.script = script;
}

/// Returns a function that maps a process ID to the index of its client.
///
/// After an indeterminate operation, a client adds a fixed step to its process ID. In Squall's
/// histories, the header's `seats` field gives that step. In Jepsen's, it is the initial number of
/// processes.
fn client_index_mapper(
    header: Option<&HistoryHeader>,
    operations: &[&Operation],
) -> impl Fn(u64) -> Option<u32> {
    let layout = header.and_then(|header| {
        let layout = header.extra.get("seats")?.as_u64().filter(|layout| *layout > 0)?;
        Some((layout, u64::from(header.clients)))
    });
    let first_unknown_ns = operations
        .iter()
        .filter(|operation| operation.outcome == Outcome::Unknown)
        .map(|operation| operation.invoked_ns)
        .min()
        .unwrap_or(u64::MAX);
    let at_first: BTreeSet<u64> = sorting::collect_set(
        operations
            .iter()
            .filter(|operation| operation.invoked_ns <= first_unknown_ns)
            .map(|operation| operation.process),
    );
    let stride = (at_first.len() as u64).max(at_first.last().map_or(1, |last| last + 1));
    move |process| {
        let (stride, clients) = layout.unwrap_or((stride, stride));
        u32::try_from(process % stride).ok().filter(|client| u64::from(*client) < clients)
    }
}

type ScriptedCall = (ScriptedFunction, Option<i64>, Option<i64>);

/// Returns an operation's function, value and expected value, if Squall's clients can replay it.
fn scripted_call(history: &History, operation: &Operation) -> Option<ScriptedCall> {
    let value = || match ModelValue::from_id(history, operation.argument) {
        ModelValue::Null => Some(None),
        ModelValue::Integer(number) => Some(Some(number)),
        ModelValue::Json(_) => None,
    };
    match (operation.f, history.function(operation)) {
        (OpFunction::Read, _) => Some((ScriptedFunction::Read, None, None)),
        (OpFunction::Write, _) => Some((ScriptedFunction::Write, value()?, None)),
        (OpFunction::Cas, _) => {
            let pair = history.value(operation.argument);
            let (expected, new): (Option<i64>, i64) = codec::from_json(&pair).ok()?;
            Some((ScriptedFunction::Cas, Some(new), expected))
        }
        (_, "add") => Some((ScriptedFunction::Add, value()?, None)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_history(text: &str) -> History {
        History::read(text.as_bytes()).expect("a history")
    }

    #[test]
    fn a_system_description_converts_to_the_original_arguments() {
        let args = |system: &str| run_args_from_system_description(system).join(" ");
        assert_eq!(
            args("quorum N=3 R=1 W=1 no write-back hlc versions, 5 nodes, network switch"),
            "quorum --n=3 --r=1 --w=1 --nodes=5 --no-write-back --versions=hlc"
        );
        assert_eq!(args("raft, local reads, 3 nodes"), "raft --nodes=3 --read-mode=local");
        assert_eq!(
            args("etcd 3.4.23, serializable reads, 3 nodes"),
            "etcd --nodes=3 --serializable"
        );
        assert_eq!(args("etcd 3.4.23, linearizable reads, 3 nodes"), "etcd --nodes=3");
        assert_eq!(args(""), "");
    }

    #[test]
    fn a_history_of_another_tool_is_repeated_operation_by_operation() {
        let external = r#"{"time":1000000,"type":"invoke","process":0,"f":"write","key":"x","value":1}
{"time":2000000,"type":"info","process":0,"f":"write","key":"x","value":1}
{"time":2500000,"type":"invoke","process":1,"f":"read","key":"x","value":null}
{"time":3000000,"type":"ok","process":1,"f":"read","key":"x","value":1}
{"time":4000000,"type":"invoke","process":2,"f":"cas","key":"x","value":[1,2]}
{"time":5000000,"type":"ok","process":2,"f":"cas","key":"x","value":[1,2]}
{"time":6000000,"type":"invoke","process":1,"f":"dance","key":"x","value":1}
{"time":7000000,"type":"ok","process":1,"f":"dance","key":"x","value":1}
"#;
        let error =
            reconstruct_plan(&parse_history(external), &[]).expect_err("nobody says which system");
        assert!(format!("{error:#}").contains("which system"), "{error:#}");
        let args = ["etcd", "--serializable"].map(str::to_owned);
        let ReconstructedPlan { plan, omissions } =
            reconstruct_plan(&parse_history(external), &args).expect("a plan");
        assert_eq!(plan.system.name(), "etcd");
        assert_eq!(omissions, ["1 `dance` operations cannot be replayed"]);
        let script: Vec<_> =
            plan.script.iter().map(|it| (it.client, it.at_us, it.f, it.value)).collect();
        assert_eq!(
            script,
            [
                (0, 0, ScriptedFunction::Write, Some(1)),
                (0, 1_500, ScriptedFunction::Read, None),
                (0, 3_000, ScriptedFunction::Cas, Some(2))
            ]
        );
        assert_eq!(RunPlan::from_json(&plan.to_json()), Ok(plan), "it can be stored");
    }

    #[test]
    fn faults_are_replayed_at_the_same_times_and_targets() {
        let marks = r#"{"squall_history":1,"seed":9,"system":"raft, local reads, 3 nodes","workload":"register","clients":5,"nodes":["n1","n2","n3"],"seats":8}
{"time":1000000000,"type":"info","process":"harness","f":"phase","value":{"name":"warm-up"}}
{"time":2000000000,"type":"info","process":"harness","f":"phase","value":{"name":"storm"}}
{"time":2500000000,"type":"info","process":"nemesis","f":"kill","value":{"id":0,"stage":"asked","asked":{"kill":{"target":"leader"}}}}
{"time":2600000000,"type":"info","process":"nemesis","f":"kill","value":{"id":0,"stage":"applied","resolved":{"resolved":{"nodes":["n2"],"state":{"down":["n2"]}}}}}
{"time":3100000000,"type":"info","process":"nemesis","f":"kill","value":{"id":0,"stage":"heal-asked"}}
{"time":3200000000,"type":"info","process":"nemesis","f":"kill","value":{"id":0,"stage":"healed","probe":{"ok":true}}}
{"time":3300000000,"type":"info","process":"nemesis","f":"pause","value":{"id":1,"stage":"asked","asked":{"unheard-of":{}}}}
{"time":3400000000,"type":"info","process":"nemesis","f":"pause","value":{"id":1,"stage":"applied","resolved":{}}}
{"time":9000000000,"type":"info","process":"harness","f":"phase","value":{"name":"recovery"}}
{"time":9900000000,"type":"info","process":"harness","f":"phase","value":{"name":"final"}}
"#;
        let ReconstructedPlan { plan, omissions } =
            reconstruct_plan(&parse_history(marks), &[]).expect("a plan");
        assert_eq!((plan.seed, plan.system.name()), (9, "raft"));
        assert_eq!((plan.timing.warm_up_ms, plan.timing.storm_ms), (1_000, 7_000));
        let kill = &plan.schedule[0];
        assert_eq!((kill.at_ms, kill.for_ms), (1_600, 500));
        assert_eq!(
            kill.struck.as_ref().map(|targets| &targets.nodes[..]),
            Some(&["n2".to_owned()][..])
        );
        assert_eq!(omissions, ["fault 1 (pause) cannot be replayed"]);
    }

    #[test]
    fn a_history_of_this_release_carries_its_settings() {
        let args = ["raft", "--seed=3", "--nodes=5", "--snapshot-every=9"].map(String::from);
        let plan = crate::options::plan::plan_from_args(&args).expect("a plan");
        let header = serde_json::json!({"squall_history": 1, "nodes": ["n1"], "plan": plan.header_settings()});
        let again =
            reconstruct_plan(&parse_history(&format!("{header}\n")), &[]).expect("a plan").plan;
        assert_eq!(again, RunPlan { schedule: Vec::new(), requested: Vec::new(), ..plan });

        let mut header = header;
        header["plan"].as_object_mut().expect("an object").remove("seed");
        header["system"] = "raft, local reads, 5 nodes".into();
        let operation = r#"{"time":5,"type":"invoke","process":0,"f":"write","key":"x","value":1}"#;
        let fallback = reconstruct_plan(&parse_history(&format!("{header}\n{operation}\n")), &[])
            .expect("a plan")
            .plan;
        assert_eq!((fallback.system.nodes(), fallback.script.len()), (5, 1), "without its seed");
    }
}
