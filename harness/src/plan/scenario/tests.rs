//! Tests the parser of scenarios, on examples and on seeded random text.

use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_chacha::ChaCha8Rng;

use super::faults::TargetNeed;
use super::*;
use crate::plan::options::plan::plan_from_args;
use crate::support::seed::generator;

fn plan(options: &str, steps: &str) -> Result<RunPlan, String> {
    let args =
        Vec::from_iter(format!("{options} --faults=none --seed=1").split(' ').map(String::from));
    plan_from_args(&args).unwrap().with_scenario(steps.lines().map(String::from).collect())
}

fn parsed(plan: &RunPlan, steps: &[String]) -> Result<Vec<Step>, String> {
    let steps = plan.with_scenario(steps.to_vec())?.scenario_steps()?;
    Ok(steps.into_iter().map(|it| it.step).collect())
}

#[test]
fn every_step_in_the_manual_is_understood() {
    let manual = include_str!("../../../../docs/scenarios.md");
    for block in manual.split("```text\n").skip(1) {
        plan("raft", block.split("```").next().unwrap()).unwrap();
    }
    let before = "kill leader as L\npause follower as F\nclock L\nbegin read r named W\n";
    let rows = manual.split("## Requests").nth(1).unwrap().split("## Keep").next().unwrap().lines();
    let cells = rows.filter_map(|row| row.strip_prefix("| `")?.split("` |").next());
    let mut n_steps = 0;
    for step in cells.flat_map(|cell| cell.split("`, `")) {
        let is_clause = ["at ", "as ", "named ", "expect ", "within ", "by "]
            .iter()
            .any(|it| step.starts_with(it));
        let needs_other_store =
            ["etcd", "delete", "queue", "acquire", "release"].iter().any(|it| step.contains(it));
        if !is_clause && !needs_other_store {
            let workload = if step == "start workload" { "" } else { "start workload\n" };
            plan("raft", &format!("{before}{workload}{step}"))
                .unwrap_or_else(|why| panic!("{step}: {why}"));
            n_steps += 1;
        }
    }
    assert!(n_steps > 35, "{n_steps}");
}

#[test]
fn every_fault_that_the_store_supports_is_a_step() {
    let options = "raft --topology=2x3 --spares=2";
    let base = plan(options, "read x").unwrap();
    for info in FAULTS {
        if crate::plan::unsupported_reason(info, &base.system, base.deployment_features()).is_none()
        {
            let needs_node = base.target_need(&FaultStep::new(info.name)) != TargetNeed::None;
            let step = format!("{} {}", info.name, if needs_node { "n2" } else { "" });
            let plan = plan(options, &step).unwrap_or_else(|why| panic!("{step}: {why}"));
            assert_eq!(plan.requested, [info.name]);
        }
    }
}

#[test]
fn a_mistake_gets_its_line_and_a_suggestion() {
    for (options, steps, expected) in [
        ("raft", "put x 1", "line 1: unknown step `put`; did you mean `write`?"),
        (
            "raft",
            "pause n1 3s",
            "line 1: `3s` is no node; write `for 3s` for a duration, or `by 3s` for an amount",
        ),
        (
            "raft",
            "cut n1 to any as F\ncut F from F",
            "line 2: a node is on both sides; name another one",
        ),
        (
            "raft",
            "read x\nkill L",
            "line 2: no earlier step names `L`; add `as L` for a node, or `named L` for a request",
        ),
        ("raft", "kill leadr", "did you mean `leader`?"),
        ("raft", "kill n9", "unknown node `n9`"),
        ("raft", "kill", "`kill` needs a node"),
        ("raft", "write x one", "a whole number, but found `one`"),
        ("raft", "write x 0", "between 1 and"),
        ("raft", "read x expct 1", "did you mean `expect`?"),
        ("raft", "write x 1 expect 1", "reads nothing"),
        ("raft", "add x 1\nread x expect 1", "such as `[1, 2]`"),
        ("raft", "txn read x, read y expect 1", "has 2 reads"),
        ("raft", "append x 1\nappend x 1", "line 2: `x` gets the value 1 twice"),
        ("raft", "append x 1\nwrite x 2", "a key of the workload `list-append`"),
        ("raft", "read x at all", "one node"),
        ("raft", "wait 5", "`wait 5s`"),
        ("raft", "wait for 5 writes", "add `start workload`"),
        ("raft", "heal kill", "no earlier step injects `kill`"),
        ("raft", "stutter n1 with stopms = 5", "stop_ms"),
        ("raft", "loss n1 by 100%", "loss_ppm"),
        ("raft", "read x\nend\nread x", "line 3: this step follows `end`"),
        ("raft", "repeat 0 times\nread x", "between 1 and 1000"),
        ("raft", "read x\nrepeat 3 times", "line 2: `repeat` covers the steps after it"),
        ("raft", "repeat 2 times\nrepeat 2 times\nread x", "line 2: an earlier `repeat`"),
        ("raft", "read x\nrepeat 2 times\nappend x 1", "line 3: `x` gets the value 1 twice"),
        ("raft", &format!("repeat 1000\n{}", "heal\n".repeat(11)), "at most 10000 steps"),
        ("raft", "repeat 2\nread x\nend repeat", "line 3: `repeat` covers all steps"),
        ("raft", "# nothing", "there is no step"),
        ("raft --workload=register", "append x 1", "add `--workload list-append`"),
        ("quorum --workload=register", "delete x", "`--deletes 20`"),
        ("raft --workload=register", "delete x", "raft has no `delete`"),
        ("quorum", "kill leader", "as in `write x 1 as L`"),
        ("quorum", "transfer n1", "cannot"),
    ] {
        let error = plan(options, steps).unwrap_err();
        assert!(error.contains(expected), "{steps}: {error}");
    }
}

#[test]
fn each_pass_has_its_own_keys_except_those_from_before() {
    let steps = "write x 1\nrepeat 2 times\nstart workload\nread x\nappend y 1\nend";
    let describe = |it: NumberedStep| match it.step {
        Step::Request(step) => step.request.to_string(),
        _ => it.text,
    };
    let steps = plan("raft", steps).unwrap().scenario_steps().unwrap();
    assert_eq!(
        Vec::from_iter(steps.into_iter().map(describe)).join("; "),
        "write x 1; repeat 2 times; start workload; read x; txn append y 1; end; \
         repeat 2 times; start workload; read x; txn append pass2-y 1; end"
    );
}

#[test]
fn a_key_has_the_workload_of_its_most_particular_use_wherever_that_stands() {
    let plan = plan("raft", "read x\nwrite y 1\nappend x 1\ntxn read y\nread k1").unwrap();
    let parts = plan.workload.component_workloads();
    let describe = |it: NumberedStep| match it.step {
        Step::Request(step) => format!("{}: {}", parts[step.workload].name(), step.request),
        other => panic!("{other:?}"),
    };
    assert_eq!(
        Vec::from_iter(plan.scenario_steps().unwrap().into_iter().map(describe)),
        [
            "list-append: txn r x",
            "rw-register: txn w y 1",
            "list-append: txn append x 1",
            "rw-register: txn r y",
            "register: read step-k1"
        ]
    );
}

#[test]
fn a_partition_cuts_exactly_the_links_that_its_step_names() {
    let plan = plan("raft --nodes=5", "isolate n1").unwrap();
    let nodes = node_names(5);
    let mut rng = generator(135, "partitions");
    for _ in 0..200 {
        let sides = Vec::from_iter(nodes.iter().map(|node| (node.clone(), rng.random_range(0..3))));
        let side = |number| {
            Vec::from_iter(sides.iter().filter(|it| it.1 == number).map(|it| it.0.clone()))
        };
        let chosen = ChosenNodes { targets: side(0), peers: side(1) };
        if chosen.targets.is_empty() || chosen.targets.len() == 5 {
            continue;
        }
        let direction =
            *[step::LinkDirection::Both, step::LinkDirection::Outgoing].choose(&mut rng).unwrap();
        let step = FaultStep { direction, ..FaultStep::new("partition") };
        let mut cuts = BTreeSet::new();
        for injection in plan.injections_for_step(&step, &chosen, &nodes, 1).unwrap() {
            let roles =
                squall_nemeses::ObservedRoles { struck: injection.struck, ..Default::default() };
            cuts.extend(
                injection
                    .fault
                    .resolve(&nodes[..], &Default::default(), &roles)
                    .unwrap()
                    .state
                    .cuts,
            );
        }
        let peers = if chosen.peers.is_empty() { side(2) } else { side(1) };
        for (from, to) in nodes.iter().flat_map(|from| nodes.iter().map(move |to| (from, to))) {
            let is_outgoing = chosen.targets.contains(from) && peers.contains(to);
            let is_incoming = chosen.targets.contains(to) && peers.contains(from);
            let is_cut = is_outgoing || (is_incoming && direction == step::LinkDirection::Both);
            assert_eq!(
                cuts.contains(&(from.clone(), to.clone())),
                is_cut,
                "{chosen:?} {direction:?}"
            );
        }
    }
}

fn random_steps(rng: &mut ChaCha8Rng) -> Vec<String> {
    let mut steps = vec!["wait for leader as L".to_owned()];
    for value in 1..rng.random_range(2..8) {
        let node = ["L", "leader", "new leader", "follower", "any", "n3"].choose(rng).unwrap();
        let templates = [
            format!("write x {value} at {node} within 2s"),
            format!("begin txn read y , append y {value} at {node} expect [ 1 , 2 ] or refused"),
            format!("wait for read x at {node} as N{value} expect {value} or nothing"),
            format!("partition {node} , n1 for 1.5s"),
            format!("clock {node} by -{value}s"),
            format!("restart {node}"),
            format!("wait {value}ms"),
            "heal".to_owned(),
        ];
        steps.push(templates.choose(rng).unwrap().clone());
    }
    steps
}

#[test]
fn spaces_and_comments_never_change_a_scenario_and_a_stored_plan_keeps_it() {
    let base = plan("raft", "read x").unwrap();
    for seed in 0..40 {
        let mut rng = generator(seed, "layout");
        let steps = random_steps(&mut rng);
        let mut loose = Vec::new();
        for step in &steps {
            let space = [" ", "\t", "   ", "\u{a0}"].choose(&mut rng).unwrap();
            let tight =
                step.replace(" , ", [",", ", "].choose(&mut rng).unwrap()).replace(" ]", "]");
            loose.extend(["", "  # kill all"].choose(&mut rng).map(|it| it.to_string()));
            loose.push(format!("{space}{}{space}# é", tight.replace(' ', space)));
        }
        assert_eq!(parsed(&base, &loose).unwrap(), parsed(&base, &steps).unwrap(), "{loose:?}");
        let plan = base.with_scenario(loose).unwrap();
        assert_eq!(RunPlan::from_toml(&plan.to_toml()).as_ref(), Ok(&plan));
    }
}

#[test]
fn a_damaged_step_is_understood_or_refused_with_its_own_line() {
    let base = plan("raft", "read x").unwrap();
    let noise = [
        "[",
        "]",
        ",",
        "as",
        "at",
        "or",
        "with",
        "by",
        "on",
        "@",
        "é",
        "-1",
        "1e99s",
        "=",
        "{",
        "99999999999999999999",
        "new",
    ];
    let mut n_refused = 0;
    for seed in 0..400 {
        let mut rng = generator(seed, "damage");
        let mut steps = random_steps(&mut rng);
        let last = steps.pop().unwrap();
        let mut words = Vec::from_iter(last.split(' '));
        let position = rng.random_range(0..words.len());
        match rng.random_range(0..3) {
            0 => words.truncate(position + 1),
            1 => words.insert(position, noise.choose(&mut rng).unwrap()),
            _ => words[position] = noise.choose(&mut rng).unwrap(),
        }
        steps.push(words.join(" "));
        if let Err(error) = parsed(&base, &steps) {
            assert!(error.starts_with(&format!("line {}: ", steps.len())), "{steps:?}: {error}");
            n_refused += 1;
        }
    }
    assert!(n_refused > 250, "{n_refused}");
}
