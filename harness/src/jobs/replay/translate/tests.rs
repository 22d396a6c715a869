//! Tests the plans that other tools' histories give.

use rand::RngExt;
use squall_checker::formats::{self, ReadOptions};
use squall_nemeses::partition::NodeCuts;
use squall_nemeses::{ClusterLayout, DesiredState, ObservedRoles};

use crate::jobs::TargetFailure;
use crate::jobs::replay::from_history::{ReconstructedPlan, reconstruct_plan};
use crate::jobs::shrink::report::describe_fault;
use crate::plan::{RunPlan, node_names};
use crate::results::CheckInput;
use crate::results::run_outcome::{RunOutcome, RunViolation};
use crate::stored::failure_names::parse_name;

fn translate(text: &str, args: &str) -> ReconstructedPlan {
    let source = Box::new(std::io::Cursor::new(text.to_owned()));
    let history = formats::read(source, &ReadOptions::default()).unwrap().history;
    reconstruct_plan(&history, &Vec::from_iter(args.split(' ').map(String::from))).unwrap()
}

/// Returns a history with one operation in each second, each given as `PROCESS|F|REQUEST|RESULT`.
fn edn(operations: &[&str]) -> String {
    let mut text = String::new();
    for (second, operation) in operations.iter().enumerate() {
        let [process, f, request, result] = Vec::from_iter(operation.split('|'))[..] else {
            panic!("{operation}")
        };
        let types = if process == ":nemesis" { ["info"; 2] } else { ["invoke", "ok"] };
        for (step, value) in [request, result].iter().enumerate() {
            let (time, kind) = (second * 1_000_000_000 + step * 1_000, types[step]);
            text += &format!(
                "{{:time {time} :process {process} :type :{kind} :f :{f} :value {value}}}\n"
            );
        }
    }
    text
}

fn with_faults(faults: &[&str], args: &str) -> ReconstructedPlan {
    let faults = Vec::from_iter(faults.iter().map(|it| format!(":nemesis|{it}")));
    let operations = ["0|write|1|1"]
        .into_iter()
        .chain(faults.iter().map(String::as_str))
        .chain(["0|read|nil|1"]);
    translate(&edn(&Vec::from_iter(operations)), args)
}

fn script_of(plan: &RunPlan) -> String {
    let steps = plan.script.iter().map(|it| {
        let values =
            String::from_iter(it.expected.iter().chain(&it.value).map(|it| format!(" {it}")));
        format!("{:?} {}{values}", it.f, it.key)
    });
    format!("{}: {}", plan.workload.name(), Vec::from_iter(steps).join(", "))
}

#[test]
fn each_form_of_a_fault_keeps_its_targets_and_times() {
    let cases: [(&[&str], &str); 7] = [
        (
            &[r#"kill|:one|{"n2" ""}"#, r#"start|:all|{"n1" nil, "n2" "", "n3" nil}"#],
            "kill n2 at 1.0 s for 1.0 s",
        ),
        (
            &[r#"start|nil|{:n3 [:killed "db"]}"#, "stop|nil|{:n3 :started}"],
            "kill n3 at 1.0 s for 1.0 s",
        ),
        (
            &[r#"start|nil|{"n1" [:paused "db"]}"#, r#"stop|nil|{"n1" [:resumed "db"]}"#],
            "pause n1 at 1.0 s for 1.0 s",
        ),
        (
            &[r#"pause|["n0" "n2"]|{"n0" nil, "n2" nil}"#, r#"resume|["n0"]|{"n0" nil}"#],
            "pause n1 at 1.0 s for 1.0 s; pause n3 at 1.0 s for 2.0 s",
        ),
        (&["kill|:all|:all", "start|:all|:all"], "kill n1, n2, n3 at 1.0 s for 1.0 s"),
        (
            &[r#"start|nil|"Cut off [:n1 #[:n3], :n3 #[:n1]]""#, r#"stop|nil|"fully connected""#],
            "partition at 1.0 s for 1.0 s",
        ),
        (
            &[
                "stop-partition|nil|:network-healed",
                "start|nil|:no-target",
                "reset-clock|nil|nil",
                "start|:all|:all",
            ],
            "",
        ),
    ];
    for (faults, expected) in cases {
        let ReconstructedPlan { plan, omissions, .. } = with_faults(faults, "etcd");
        assert_eq!(Vec::from_iter(plan.schedule.iter().map(describe_fault)).join("; "), expected);
        assert_eq!((omissions.essential, plan.system.nodes()), (Vec::new(), 3));
    }
}

fn describe_schedule(plan: &RunPlan) -> Vec<String> {
    Vec::from_iter(plan.schedule.iter().map(describe_fault))
}

#[test]
fn each_translation_is_printed_and_an_unknown_part_is_an_omission() {
    for (name, result, is_understood) in [
        ("kill", ":killed", true),
        ("crash-primary", r#"[:killed "db"]"#, true),
        ("crash-drop-unsynced", ":killed", false),
        ("kill-connections", "nil", false),
        ("kill", "[:killed :wiped]", false),
    ] {
        let kill = format!(r#"{name}|nil|{{"n1" {result}}}"#);
        let replay = with_faults(&[&kill, r#"start|nil|{"n1" :started}"#], "raft");
        assert_eq!(describe_schedule(&replay.plan), ["kill n1 at 1.0 s for 1.0 s"]);
        let expected = [
            format!("`{name}` is replayed as a kill"),
            "`start` is replayed as the end of a kill".into(),
        ];
        assert_eq!(replay.omissions.translations, expected);
        assert_eq!(replay.omissions.essential.is_empty(), is_understood, "{kill}");
    }
}

#[test]
fn a_kill_ends_the_pause_of_its_node() {
    for paused in [r#"{"n1" nil, "n2" nil, "n3" nil}"#, ":all"] {
        let pause = format!("pause|:all|{paused}");
        let faults = [
            &pause,
            r#"kill|:one|{"n2" nil}"#,
            r#"start|:one|{"n2" nil}"#,
            r#"pause|:one|{"n2" nil}"#,
            "resume|:all|:all",
        ];
        let mut schedule = describe_schedule(&with_faults(&faults, "raft --nodes 3").plan);
        schedule.sort();
        let expected = [
            "kill n2 at 2.0 s for 1.0 s",
            "pause n1, n3 at 1.0 s for 4.0 s",
            "pause n2 at 1.0 s for 1.0 s",
            "pause n2 at 4.0 s for 1.0 s",
        ];
        assert_eq!(schedule, expected, "{paused}");
    }
}

#[test]
fn the_operations_of_a_role_are_understood() {
    let mut text = edn(&[
        "0|write|1|1",
        r#":nemesis|R-kill|:one|{"n2" ""}"#,
        r#":nemesis|R-start|:all|{"n1" "", "n2" ""}"#,
        r#":nemesis|R-pause|:one|{"n2" ""}"#,
        r#":nemesis|R-resume|:all|{"n1" "", "n2" ""}"#,
        "0|read|nil|1",
    ]);
    for name in ["kill", "start", "pause", "resume"] {
        text = text.replace(&format!(":R-{name}"), &format!("[:clock-server :{name}]"));
    }
    let replay = translate(&text, "raft");
    assert_eq!(
        describe_schedule(&replay.plan),
        ["kill n2 at 1.0 s for 1.0 s", "pause n2 at 3.0 s for 1.0 s"]
    );
    assert_eq!((replay.omissions.essential, replay.plan.system.nodes()), (Vec::new(), 3));
}

#[test]
fn no_fault_is_dropped_silently() {
    for (fault, args, reason) in [
        (r#"bump-clock|{"n1" 5}|{"n1" 5}"#, "raft", "`bump-clock`"),
        ("start|nil|nil", "raft", "`start`"),
        (r#"restart|nil|{"n1" :restarted}"#, "raft", "`restart`"),
        ("kill|:one|:one", "raft", "does not name the nodes"),
        (r#"kill|:one|{"n5" nil}"#, "raft --nodes 3", "3 nodes instead of 5"),
        (r#"kill|:one|{"n1" nil}"#, "raft --faults pause", "`--faults` replaces"),
    ] {
        let omitted = with_faults(&[fault], args).omissions.essential.concat();
        assert!(omitted.contains(reason), "{fault}: {omitted}");
    }
    let added = with_faults(&[], "raft --faults pause --reads 9");
    assert!(added.plan.has_faults() && added.omissions.essential.is_empty());
    assert!(added.omissions.minor.concat().contains("`--reads` has no effect"));
}

#[test]
fn the_faults_of_squalls_own_export_are_replayed() {
    let cuts = r#"{"state" {"cuts" [["n2" "n1"] ["n2" "n3"]]}}"#;
    let down = r#"{"nodes" ["n3"] "state" {"down" ["n3"]}}"#;
    let replay = with_faults(
        &[
            &format!(r#"start-partition|nil|{{"id" 0 "stage" "applied" "resolved" {cuts}}}"#),
            &format!(r#"start-kill|nil|{{"id" 1 "stage" "applied" "resolved" {down}}}"#),
            r#"stop-kill|nil|{"id" 1 "stage" "healed"}"#,
            r#"stop-partition|nil|{"id" 0 "stage" "healed"}"#,
        ],
        "raft",
    );
    let faults = Vec::from_iter(replay.plan.schedule.iter().map(|it| (it.fault.kind(), it.for_ms)));
    assert_eq!(faults, [("partition", 3_000), ("kill", 1_000)]);
    assert_eq!(replay.omissions.essential, [""; 0]);
}

#[test]
fn any_grudge_gives_exactly_its_cuts() {
    let mut rng = crate::support::seed::generator(1, "grudges");
    for round in 0..90 {
        let nodes = node_names(rng.random_range(3..8));
        let sides = Vec::from_iter(nodes.iter().map(|_| rng.random_range(0..2 + round % 2)));
        let (mut cuts, mut grudge) = (NodeCuts::new(), String::new());
        for (to, side) in nodes.iter().zip(&sides) {
            let is_dropped = |(from, other): &(&String, &i32)| {
                *from != to
                    && if round % 3 == 0 { rng.random_bool(0.4) } else { side + *other == 1 }
            };
            let senders =
                Vec::from_iter(nodes.iter().zip(&sides).filter(is_dropped).map(|it| it.0));
            cuts.extend(senders.iter().map(|from| (from.to_string(), to.clone())));
            grudge += &format!("{to:?} {senders:?} ");
        }
        let plan =
            with_faults(&[&format!("start-partition|nil|[:isolated {{{grudge}}}]")], "raft").plan;
        let made = plan.schedule.iter().flat_map(|injection| {
            let layout = ClusterLayout { nodes: &nodes, spares: &[], topology: None };
            let roles = ObservedRoles { struck: injection.struck.clone(), ..Default::default() };
            injection
                .resolve((layout, &plan.system.roles()), DesiredState::default(), &roles)
                .unwrap()
                .state
                .cuts
        });
        assert_eq!(NodeCuts::from_iter(made), cuts, "{grudge}");
    }
}

#[test]
fn each_kind_of_object_is_replayed_as_what_it_is() {
    let cases: [(&[&str], &str); 7] = [
        (
            &[
                r#"41230|write|"a"|"a""#,
                r#"41231|cas|["a" 1]|["a" 1]"#,
                "41230|cas|[nil 5]|[nil 5]",
            ],
            "register: Write x 2, Cas x 2 1, Cas x 5",
        ),
        (&["0|read|nil|7", "0|write|8|8"], "register: Write x 7, Read x, Write x 8"),
        (&["0|add|:a|:a", "1|read|nil|#{:a}"], "set: Add x 1, Read x"),
        (&["0|add|5|5", "1|read|nil|5"], "counter: Add x 5, Read x"),
        (
            &["0|txn|[[:append 10 1] [:r 9 nil]]|[[:append 10 1] [:r 9 nil]]"],
            "list-append: Add k10 1, Read k09",
        ),
        (
            &[r#"0|txn|[[:w "b/" 1] [:w "A" 2]]|[[:w "b/" 1] [:w "A" 2]]"#],
            "rw-register: Write k1 1, Write k0 2",
        ),
        (
            &["0|transfer|{:from 7 :to 2 :amount 5}|{:from 7 :to 2 :amount 5}"],
            "bank: Add a1 -5, Add a0 5",
        ),
    ];
    for (operations, expected) in cases {
        let ReconstructedPlan { plan, omissions, .. } = translate(&edn(operations), "raft");
        assert_eq!((script_of(&plan), omissions.essential), (expected.into(), Vec::new()));
        assert!(plan.workload.clients() <= 5);
        assert_eq!(RunPlan::from_toml(&plan.to_toml()), Ok(plan));
    }
}

#[test]
fn an_aborted_read_in_a_file_matches_that_of_a_run_but_no_stale_read() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let text = edn(&["0|write|1|1", "0|write|2|2", "0|read|nil|2"]);
    std::fs::write(&file, text.replace(":ok :f :write :value 2", ":fail :f :write :value 2"))
        .unwrap();
    let input = CheckInput::File(file.path().into());
    let target = TargetFailure::from_run(&input, (&Default::default(), &Default::default()))
        .unwrap()
        .unwrap();
    for (shape, is_same) in [("aborted read", true), ("stale read", false)] {
        let key = parse_name(&format!("kv: linearizability [{shape}]"));
        let run = RunOutcome {
            violations: vec![RunViolation { key, ..Default::default() }],
            ..Default::default()
        };
        assert_eq!(target.find_in(&run).is_some(), is_same, "{target:?}");
    }
}
