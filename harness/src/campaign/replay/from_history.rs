//! Reconstructs a run's plan from its history alone: the settings, the faults with their targets,
//! and the operations.
//!
//! Squall's histories store their settings as data, along with the seed that generated the
//! operations. Older ones describe their settings in text. For a history from another tool, the
//! user names the system, and the operations are replayed one by one.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, anyhow};
use squall_checker::history::History;
use squall_checker::history::mark::{Header, MODEL};
use squall_checker::history::operation::{Function, Operation, Outcome};
use squall_checker::judge::timeline::{self, Timeline};
use squall_checker::model::Value as Held;
use squall_checker::sorting::{self, LightSort as _};
use squall_nemeses::{Fault, Receipt, Struck};
use squall_workloads::Kind;

use crate::codec;
use crate::exit::usage;
use crate::options::plan::of_words;
use crate::plan::{Injection, MIXED, PLAN, Plan, Scripted, Timing, Word};

const NS_PER_MS: u64 = 1_000_000;

/// Maximum number of operations replayed one by one.
const SCRIPT_MAX: usize = 300_000;

/// A plan reconstructed from a history.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Remembered {
    pub(crate) plan: Plan,
    /// One sentence for each part of the history that cannot be replayed.
    pub(crate) left_out: Vec<String>,
}

/// Reconstructs the plan that replays `history`. `args` are the user's options for `squall run`,
/// which override the settings in the history.
///
/// # Errors
/// Returns a usage error if neither the history nor `args` names the system.
pub(crate) fn remember(history: &History, words: &[String]) -> Result<Remembered> {
    let header = history.header.as_ref();
    let stored = header.and_then(|header| header.extra.get(PLAN)).filter(|_| words.is_empty());
    let mut left_out = Vec::new();
    let timeline = Timeline::of(history);
    let began_ns = timeline
        .phase_began_ns("warm-up")
        .or_else(|| history.operations.iter().map(|operation| operation.invoked_ns).min())
        .unwrap_or(0);
    let stored = stored.map(|settings| Plan::of_settings(settings.clone()));
    let mut plan = match stored {
        Some(Ok(plan)) => plan,
        // The settings are missing or unusable (no seed, for example), but the operations remain.
        unread => {
            let told = told(header, words);
            let told = told.map_err(|error| unread.and_then(Result::err).unwrap_or(error))?;
            let mut plan = of_words(&told)?;
            plan.timing = timing(history, &timeline, began_ns, plan.timing);
            plan.lasting_keys = 0;
            script(&mut plan, history, &timeline, began_ns, &mut left_out);
            plan
        }
    };
    schedule(&mut plan, &timeline, began_ns, &mut left_out);
    plan.validate()
        .map_err(|error| anyhow!("the plan reconstructed from this history is invalid: {error}"))?;
    Ok(Remembered { plan, left_out })
}

/// Merges the settings in `header` with the user's `args` into arguments of `squall run`.
fn told(header: Option<&Header>, words: &[String]) -> Result<Vec<String>> {
    let mut said = header.map(|header| in_words(&header.system)).unwrap_or_default();
    let names_system = words.first().is_some_and(|word| !word.starts_with('-'));
    if names_system {
        said.clear();
    }
    if said.is_empty() && !names_system {
        return Err(usage(
            "this history does not specify which system it was recorded from",
            "name the system after `--`, for example `squall replay FILE -- etcd --serializable`",
        ));
    }
    let flag = |word: &String| word.split('=').next().unwrap_or_default().to_owned();
    let given: BTreeSet<String> = sorting::set(words.iter().map(flag));
    said.retain(|word| !given.contains(&flag(word)));
    said.extend(words.iter().cloned());
    // Operations can be replayed one by one if they all belong to one model.
    let workload = header.and_then(|header| match &*header.workload {
        "" => None,
        MIXED => header.extra.get(MODEL).map_or(Some(MIXED), |model| model.as_str()),
        name => Some(name),
    });
    let seed = header.map_or(1, |header| header.seed.max(1));
    let more = [
        ("--workload", Some(workload.unwrap_or(Kind::Register.name()).to_owned())),
        ("--seed", Some(seed.to_string())),
        // The history's own faults are added to the plan later.
        ("--faults", Some("none".to_owned())),
    ];
    let more = more.into_iter().filter(|(flag, _)| !given.contains(*flag));
    said.extend(more.filter_map(|(flag, value)| Some(format!("{flag}={}", value?))));
    Ok(said)
}

/// Converts a header's system description, such as `quorum N=3 R=1 W=1 no write-back, 5
/// nodes`, to arguments of `squall run`.
fn in_words(system: &str) -> Vec<String> {
    let Some(name) = system.split([' ', ',']).next().filter(|name| !name.is_empty()) else {
        return Vec::new();
    };
    let mut words = vec![name.to_owned()];
    let numbers = ["N", "R", "W"].map(|name| (name, name.to_lowercase()));
    for part in system.split([' ', ',']) {
        if let Some((_, flag, value)) = numbers.iter().find_map(|(name, flag)| {
            let value = part.strip_prefix(name)?.strip_prefix('=')?;
            Some((name, flag, value))
        }) {
            words.push(format!("--{flag}={value}"));
        }
    }
    let before = |word: &str| {
        let (before, _) = system.split_once(word)?;
        before.trim_end().rsplit([' ', ',']).next().map(str::to_owned)
    };
    words.extend(before(" nodes").map(|nodes| format!("--nodes={nodes}")));
    words.extend(system.contains("no write-back").then(|| "--no-write-back".into()));
    words.extend(system.contains("serializable").then(|| "--serializable".into()));
    if name == "quorum" {
        words.extend(before(" versions").map(|scheme| format!("--versions={scheme}")));
    }
    if name == "raft" {
        words.extend(before(" reads").map(|mode| format!("--read-mode={mode}")));
    }
    words
}

/// Recovers the duration of each phase from the history.
fn timing(history: &History, timeline: &Timeline, began_ns: u64, usual: Timing) -> Timing {
    let phase = |name: &str| timeline.phase_began_ns(name);
    let last_ns = history.operations.iter().map(|operation| operation.invoked_ns).max();
    let end_ns = phase("final").or(last_ns).unwrap_or(began_ns);
    let lasted = |from: u64, to: u64| to.saturating_sub(from) / NS_PER_MS;
    match (phase("storm"), phase("recovery")) {
        (Some(storm_ns), Some(recovery_ns)) => Timing {
            warm_up_ms: lasted(began_ns, storm_ns),
            storm_ms: lasted(storm_ns, recovery_ns).max(1),
            recovery_ms: lasted(recovery_ns, end_ns),
            ..usual
        },
        _ => Timing {
            warm_up_ms: 0,
            storm_ms: lasted(began_ns, end_ns).max(1),
            recovery_ms: 1_000,
            ..usual
        },
    }
}

/// Schedules the history's faults at the times when they took effect, against the same targets.
fn schedule(plan: &mut Plan, timeline: &Timeline, began_ns: u64, left_out: &mut Vec<String>) {
    let end_ms = plan.timing.warm_up_ms + plan.timing.storm_ms;
    let again = |injected: &timeline::Injection| -> Option<Injection> {
        let fault: Fault = codec::from_value(injected.asked.as_ref()?).ok()?;
        let receipt: Receipt = codec::from_value(injected.resolved.as_ref()?).ok()?;
        let (from_ns, to_ns) = (injected.applied_ns?, injected.heal_asked_ns?);
        let at_ms = (from_ns.saturating_sub(began_ns) / NS_PER_MS)
            .clamp(plan.timing.warm_up_ms, end_ms.saturating_sub(1));
        let resolved = receipt.resolved;
        Some(Injection {
            id: injected.id,
            at_ms,
            for_ms: (to_ns.saturating_sub(from_ns) / NS_PER_MS).clamp(1, end_ms - at_ms),
            when: None,
            fault,
            struck: Some(Struck {
                nodes: resolved.nodes,
                spares: resolved.state.joined.into_iter().collect(),
                key: resolved.key,
            }),
        })
    };
    let mut schedule = Vec::new();
    for injected in timeline.injected() {
        match again(injected) {
            Some(injection) => schedule.push(injection),
            None => left_out.push(format!("{} cannot be replayed", injected.name())),
        }
    }
    schedule.light_sort_by_key(|injection| (injection.at_ms, injection.id));
    plan.spares = plan.spares.max(
        schedule
            .iter()
            .flat_map(|injection| injection.struck.iter())
            .map(|struck| struck.spares.len() as u32)
            .max()
            .unwrap_or(0),
    );
    let kinds: BTreeSet<&str> =
        sorting::set(schedule.iter().map(|injection| injection.fault.kind()));
    plan.requested = kinds.into_iter().map(str::to_owned).collect();
    plan.schedule = schedule;
}

/// Adds the recorded workload operations to the plan's script, each for its original client.
fn script(
    plan: &mut Plan,
    history: &History,
    timeline: &Timeline,
    began_ns: u64,
    left_out: &mut Vec<String>,
) {
    if plan.workload.has_more_than_objects() {
        return left_out.push(
            "the recorded transactions are not replayed; new transactions are generated from \
                 the seed"
                .into(),
        );
    }
    let end_ns = timeline.phase_began_ns("final").unwrap_or(u64::MAX);
    let load: Vec<&Operation> =
        history.operations.iter().filter(|operation| operation.invoked_ns < end_ns).collect();
    let client_of = clients(history.header.as_ref(), &load);
    let mut unknown: BTreeMap<&str, usize> = BTreeMap::new();
    let mut script = Vec::new();
    for operation in &load {
        let Some(client) = client_of(operation.process) else { continue };
        let Some((f, value, expected)) = word(history, operation) else {
            *unknown.entry(history.function(operation)).or_default() += 1;
            continue;
        };
        script.push(Scripted {
            client,
            at_us: operation.invoked_ns.saturating_sub(began_ns) / 1_000,
            f,
            key: history.key(operation).unwrap_or("x").to_owned(),
            value,
            expected,
        });
    }
    for (name, count) in unknown {
        left_out.push(format!("{count} `{name}` operations cannot be replayed"));
    }
    script.light_sort_by_key(|scripted| scripted.at_us);
    if script.len() > SCRIPT_MAX {
        left_out.push(format!(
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

/// Returns a function that maps a process ID to its client. After an indeterminate operation, a
/// client continues as a new process. Its ID grows by the header's `seats` in Squall's histories,
/// and by the initial number of processes in Jepsen's.
fn clients(header: Option<&Header>, load: &[&Operation]) -> impl Fn(u64) -> Option<u32> {
    let seats = header.and_then(|header| {
        let seats = header.extra.get("seats")?.as_u64().filter(|seats| *seats > 0)?;
        Some((seats, u64::from(header.clients)))
    });
    let first_unknown_ns = load
        .iter()
        .filter(|operation| operation.outcome == Outcome::Unknown)
        .map(|operation| operation.invoked_ns)
        .min()
        .unwrap_or(u64::MAX);
    let at_first: BTreeSet<u64> = sorting::set(
        load.iter()
            .filter(|operation| operation.invoked_ns <= first_unknown_ns)
            .map(|operation| operation.process),
    );
    let stride = (at_first.len() as u64).max(at_first.last().map_or(1, |last| last + 1));
    move |process| {
        let (stride, clients) = seats.unwrap_or((stride, stride));
        u32::try_from(process % stride).ok().filter(|client| u64::from(*client) < clients)
    }
}

type Meaning = (Word, Option<i64>, Option<i64>);

/// Returns an operation's function, value and expected value, if Squall's clients can replay it.
fn word(history: &History, operation: &Operation) -> Option<Meaning> {
    let value = || match Held::of(history, operation.argument) {
        Held::Null => Some(None),
        Held::Integer(number) => Some(Some(number)),
        Held::Json(_) => None,
    };
    match (operation.f, history.function(operation)) {
        (Function::Read, _) => Some((Word::Read, None, None)),
        (Function::Write, _) => Some((Word::Write, value()?, None)),
        (Function::Cas, _) => {
            let pair = history.value(operation.argument);
            let (expected, new): (Option<i64>, i64) = codec::from_json(&pair).ok()?;
            Some((Word::Cas, Some(new), expected))
        }
        (_, "add") => Some((Word::Add, value()?, None)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(text: &str) -> History {
        History::read(text.as_bytes()).expect("a history")
    }

    #[test]
    fn what_a_header_says_in_words_is_what_was_typed() {
        let words = |system: &str| in_words(system).join(" ");
        assert_eq!(
            words("quorum N=3 R=1 W=1 no write-back hlc versions, 5 nodes, network switch"),
            "quorum --n=3 --r=1 --w=1 --nodes=5 --no-write-back --versions=hlc"
        );
        assert_eq!(words("raft, local reads, 3 nodes"), "raft --nodes=3 --read-mode=local");
        assert_eq!(
            words("etcd 3.4.23, serializable reads, 3 nodes"),
            "etcd --nodes=3 --serializable"
        );
        assert_eq!(words("etcd 3.4.23, linearizable reads, 3 nodes"), "etcd --nodes=3");
        assert_eq!(words(""), "");
    }

    #[test]
    fn a_history_of_another_tool_is_repeated_operation_by_operation() {
        let foreign = r#"{"time":1000000,"type":"invoke","process":0,"f":"write","key":"x","value":1}
{"time":2000000,"type":"info","process":0,"f":"write","key":"x","value":1}
{"time":2500000,"type":"invoke","process":1,"f":"read","key":"x","value":null}
{"time":3000000,"type":"ok","process":1,"f":"read","key":"x","value":1}
{"time":4000000,"type":"invoke","process":2,"f":"cas","key":"x","value":[1,2]}
{"time":5000000,"type":"ok","process":2,"f":"cas","key":"x","value":[1,2]}
{"time":6000000,"type":"invoke","process":1,"f":"dance","key":"x","value":1}
{"time":7000000,"type":"ok","process":1,"f":"dance","key":"x","value":1}
"#;
        let error = remember(&history(foreign), &[]).expect_err("nobody says which system");
        assert!(format!("{error:#}").contains("which system"), "{error:#}");
        let words = ["etcd", "--serializable"].map(str::to_owned);
        let Remembered { plan, left_out } = remember(&history(foreign), &words).expect("a plan");
        assert_eq!(plan.system.name(), "etcd");
        assert_eq!(left_out, ["1 `dance` operations cannot be replayed"]);
        let said: Vec<_> =
            plan.script.iter().map(|it| (it.client, it.at_us, it.f, it.value)).collect();
        assert_eq!(
            said,
            [
                (0, 0, Word::Write, Some(1)),
                (0, 1_500, Word::Read, None),
                (0, 3_000, Word::Cas, Some(2))
            ]
        );
        assert_eq!(Plan::from_json(&plan.to_json()), Ok(plan), "it can be stored");
    }

    #[test]
    fn the_faults_of_a_run_come_again_when_and_where_they_came() {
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
        let Remembered { plan, left_out } = remember(&history(marks), &[]).expect("a plan");
        assert_eq!((plan.seed, plan.system.name()), (9, "raft"));
        assert_eq!((plan.timing.warm_up_ms, plan.timing.storm_ms), (1_000, 7_000));
        let kill = &plan.schedule[0];
        assert_eq!((kill.at_ms, kill.for_ms), (1_600, 500));
        assert_eq!(
            kill.struck.as_ref().map(|struck| &struck.nodes[..]),
            Some(&["n2".to_owned()][..])
        );
        assert_eq!(left_out, ["fault 1 (pause) cannot be replayed"]);
    }

    #[test]
    fn a_history_of_this_release_carries_its_settings() {
        let words = ["raft", "--seed=3", "--nodes=5", "--snapshot-every=9"].map(String::from);
        let plan = of_words(&words).expect("a plan");
        let header =
            serde_json::json!({"squall_history": 1, "nodes": ["n1"], "plan": plan.settings()});
        let again = remember(&history(&format!("{header}\n")), &[]).expect("a plan").plan;
        assert_eq!(again, Plan { schedule: Vec::new(), requested: Vec::new(), ..plan });

        let mut header = header;
        header["plan"].as_object_mut().expect("an object").remove("seed");
        header["system"] = "raft, local reads, 5 nodes".into();
        let operation = r#"{"time":5,"type":"invoke","process":0,"f":"write","key":"x","value":1}"#;
        let told =
            remember(&history(&format!("{header}\n{operation}\n")), &[]).expect("a plan").plan;
        assert_eq!((told.system.nodes(), told.script.len()), (5, 1), "without its seed");
    }
}
