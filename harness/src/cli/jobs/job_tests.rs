//! Tests every job against every kind of cluster file, at the level of plans. Whatever plan a job
//! would run must still say what the file says. `tests/cluster/jobs.rs` runs a sample for real.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::{Args, FromArgMatches};

use crate::host::supervise::SignalReceiver;
use crate::jobs::bisect::{BuildOutcome, BuildWorktree, list_revisions};
use crate::jobs::checking::history_file::{self, HistoryArgs};
use crate::jobs::fuzz::generate::RunGenerator;
use crate::jobs::gate::{GateFile, TestedVersion};
use crate::jobs::replay::location::{ClusterDirArgs, ClusterDirNeeds};
use crate::jobs::replay::original::RunToReplay;
use crate::jobs::shrink::{ShrinkHint, apply_reductions, candidate_reductions};
use crate::plan::RunPlan;
use crate::plan::options::plan::plan_from_args;
use crate::results::RunDirectory;
use crate::stores::cluster_file::ClusterFileSettings;
use crate::support::command_line::shell_quote_path;

/// A kind of cluster file: its directory, its text, and what every plan of it must have.
type FileKind = (&'static str, &'static str, fn(&ClusterFileSettings) -> bool);

/// A job: it returns the plans that it would run for a cluster file.
type PlanningJob = (&'static str, fn(&Path) -> Vec<RunPlan>);

const KINDS: [FileKind; 11] = [
    ("equal", "port = 1\nrun = 'sh $FILES/store.sh $PEERS'\nclient = 'cat'", |it| it.nodes >= 3),
    ("single", "protocol = 'redis'\nport = 1\nrun = 'sh $FILES/store.sh -N; redis-server'", |it| {
        it.nodes == 1
    }),
    (
        "roles",
        "client = 'cat'\n[role.a]\ncount = 2\nport = 1\nrun = 'sh $FILES/store.sh'\nclients = true\n\
         [role.b]\ncount = 3\nport = 2\nrun = 'sh $FILES/store.sh'",
        |it| it.role_sizes() == [("a".into(), 2), ("b".into(), 3)],
    ),
    (
        "settings",
        "port = 1\nrun = 'sh $FILES/store.sh $PEERS $w'\nclient = 'cat'\n[settings]\nw = ['a b', 'c']",
        |it| ["a b", "c"].contains(&it.cluster.current_settings()["w"].as_str()),
    ),
    ("driver", "port = 1\nrun = 'sh $FILES/store.sh $PEERS'\ndriver.run = 'cat'", |it| {
        it.cluster.driver().is_some_and(|driver| driver.n_copies() == 1)
    }),
    (
        "hosts",
        "nodes = ['127.0.0.1:1', '127.0.0.2:1', '127.0.0.3:1']\nclient = 'cat'\nrate = 50\n\
         fault.kill = { hold = 'sh store.sh $HOST', check = 'sh store.sh $IP' }",
        |it| it.cluster.has_host_fault("kill") && it.nodes == 3,
    ),
    ("image", "image = 'store.tar'\nport = 1\nclient = 'cat'", |it| it.cluster.image.is_some()),
    (
        "compose",
        "image = 'store.tar'\nomit = ['ui']\nsetup_complete = true\ndriver.tests = '/tests'\n\
         role.db.service.mounts.'/s' = { type = 'bind', source = 'store.sh' }\n[service]\n\
         db1 = { role = 'db', address = '10.0.0.1' }\ndb2.role = 'db'\ndb3.role = 'db'\n\
         ui.role = 'db'\nclient.depends_on = { db1 = 'healthy', ui = 'started' }",
        |it| {
            let ids = Vec::from_iter(it.cluster.services().into_iter().map(|service| service.id));
            ids == ["n1", "n2", "n3", "service-client"]
                && it.bind_sources().first().is_some_and(|source| source.is_file())
        },
    ),
    (
        "survives",
        "port = 1\nrun = 'sh $FILES/store.sh $PEERS'\nclient = 'cat'\nsurvives = ['power']",
        |it| it.cluster.claims_to_survive("power"),
    ),
    ("it's a \"b\"", "port = 1\nrun = 'sh \"$FILES\"/store.sh $PEERS'\nclient = 'cat'", |it| {
        it.node_files().iter().any(|file| file.is_file())
    }),
    (
        "usual",
        "port = 1\nrun = 'sh $FILES/store.sh $PEERS'\nclient = 'cat'\n[usual]\nnodes = 2",
        |it| it.nodes == 2,
    ),
];

const JOBS: [PlanningJob; 8] = [
    ("run", run),
    ("fuzz", fuzz),
    ("compare", compare),
    ("gate", gate),
    ("replay", replay),
    ("shrink", shrink),
    ("bisect", bisect),
    ("pack", pack),
];

pub(in crate::cli) fn parse<A: Args + FromArgMatches>(words: &[&str]) -> A {
    let command = A::augment_args(clap::Command::new("job").no_binary_name(true));
    A::from_arg_matches(&command.try_get_matches_from(words).unwrap()).unwrap()
}

pub(in crate::cli) fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

fn run(file: &Path) -> Vec<RunPlan> {
    let plan = |more: &str| plan_from_args(&[text(file).into(), "--seed=1".into(), more.into()]);
    ["--operation-timeout=2s", "--fault-for=500ms"].map(|more| plan(more).unwrap()).into()
}

fn fuzz(file: &Path) -> Vec<RunPlan> {
    let systems = &[text(file).to_owned()];
    let generator = RunGenerator { seed: 3, systems, extra_args: &[], simulated: false };
    (0..14).map(|number| plan_from_args(&generator.run_args(number).unwrap()).unwrap()).collect()
}

fn compare(file: &Path) -> Vec<RunPlan> {
    let live = run(file)[0].system.spec().is_existing_cluster.then_some("--live");
    let args = Vec::from_iter([text(file), "--time=15s"].into_iter().chain(live));
    let options = super::compare::options_from_args(&parse(&args), 1).unwrap();
    let runs = options.variants.iter().map(|it| options.run_options(it, &options.faults[1], 0));
    runs.map(|run| plan_from_args(&run.to_args()).unwrap()).collect()
}

fn gate(file: &Path) -> Vec<RunPlan> {
    let line = serde_json::json!(format!("{} --operation-timeout 2s", shell_quote_path(file)));
    let check = |more: &str| format!("[[check]]\nname = 'c'\nrun = {line}\n{more}\n");
    let has_client = run(file)[0].system.has_client();
    let limit = if has_client { "max_outage_ms = 1" } else { "sometimes = ['a retry']" };
    let gate = format!("squall_gate = 1\n{}{}", check(""), check(limit));
    let checks = GateFile::from_toml(&gate).unwrap().checks;
    let runs = checks.iter().map(|check| check.run_options(1, TestedVersion::New));
    runs.map(|run| plan_from_args(&run.to_args()).unwrap()).collect()
}

/// Saves a run that has only its plan, next to the directory of `file`.
fn save_run(file: &Path) -> (RunDirectory, PathBuf) {
    let results = file.ancestors().nth(2).unwrap().join("results");
    let dir = RunDirectory::create(&results, "store", 1).unwrap();
    fs::write(dir.plan(), run(file)[0].to_json()).unwrap();
    fs::write(dir.history(), "").unwrap();
    (dir, results)
}

fn load(input: &Path, results: &Path) -> Vec<RunPlan> {
    let input = history_file::resolve_input(input, results).unwrap();
    let mut original = RunToReplay::load(&input, &HistoryArgs::default(), &[]).unwrap();
    let needs = ClusterDirNeeds { has_own_program: true, ..ClusterDirNeeds::default() };
    original.locate_cluster_dir(&parse::<ClusterDirArgs>(&[]), &input, needs).unwrap();
    vec![original.plan]
}

fn replay(file: &Path) -> Vec<RunPlan> {
    let (dir, results) = save_run(file);
    load(dir.root(), &results)
}

fn shrink(file: &Path) -> Vec<RunPlan> {
    let plan = replay(file).remove(0);
    let reductions = candidate_reductions(&plan, &ShrinkHint::default(), true);
    vec![apply_reductions(&plan, &reductions).0, plan]
}

fn bisect(file: &Path) -> Vec<RunPlan> {
    let (mut plan, dir) = (replay(file).remove(0), file.parent().unwrap());
    let commit = "git -c user.name=a -c user.email=a@b.c commit -q --allow-empty -m";
    let script = format!("git init -q && {commit} empty && git add store.sh && {commit} store");
    assert!(Command::new("sh").args(["-c", &script]).current_dir(dir).status().unwrap().success());
    let folder = crate::results::OutputFolder::open(&dir.with_file_name("bisect"), None).unwrap();
    let tree = BuildWorktree::create(dir, &folder, "", None).unwrap();
    let revision = &list_revisions(dir, "HEAD~", "HEAD").unwrap()[1];
    match tree.build(revision, &plan.system, &SignalReceiver::install().unwrap()).unwrap() {
        BuildOutcome::Files(system) => plan.system = *system,
        // An image has to be built, and named with `--program`.
        BuildOutcome::Failed(why) => assert!(plan.system.has_image() && why.contains("--program")),
        _ => panic!("nothing was built"),
    }
    assert!(plan.system.has_image() || settings(&plan).files.ends_with("bisect/tree"));
    // The plan needs the worktree's files.
    std::mem::forget(tree);
    vec![plan]
}

fn pack(file: &Path) -> Vec<RunPlan> {
    let (dir, results) = save_run(file);
    let archive = results.join("run.tar.gz");
    crate::cli::pack::run_pack(&parse(&[text(dir.root()), "--to", text(&archive)])).unwrap();
    fs::remove_dir_all(file.parent().unwrap()).unwrap();
    load(&archive, &results.join("else where"))
}

fn settings(plan: &RunPlan) -> &ClusterFileSettings {
    let Some(settings) = plan.system.file() else { panic!("no cluster file") };
    settings
}

#[test]
#[ignore = "a long sweep"]
fn every_job_honours_every_kind_of_cluster_file() {
    for ((kind, contents, is_honoured), (job, plans_of)) in
        KINDS.into_iter().flat_map(|kind| JOBS.map(|job| (kind, job)))
    {
        // Squall cannot install another version on a running cluster.
        if (kind, job) == ("hosts", "bisect") {
            continue;
        }
        println!("{job} of `{kind}`");
        let home = tempfile::tempdir().unwrap();
        let dir = home.path().join(kind);
        fs::create_dir(&dir).unwrap();
        for (name, text) in [("store.toml", contents), ("store.sh", "exec cat"), ("store.tar", "")]
        {
            fs::write(dir.join(name), text).unwrap();
        }
        let plans = plans_of(&dir.join("store.toml"));
        assert!(!plans.is_empty() && plans.iter().all(|plan| is_honoured(settings(plan))));
        let n_with_power = plans.iter().filter(|it| it.fault_kinds().contains("power")).count();
        match (kind, job) {
            ("survives", "run" | "compare") => assert_eq!(n_with_power, plans.len()),
            ("survives", "gate") => assert_eq!(n_with_power, 1, "the check without limits"),
            ("survives", "fuzz") if !crate::jobs::fuzz::generate::has_simulated_disks() => {}
            ("survives", _) => assert!(n_with_power > 0),
            ("hosts", _) => assert!(plans.iter().all(|plan| {
                plan.fault_kinds().iter().all(|kind| *kind == "kill")
                    && plan.workload.total_rate() <= 50
            })),
            ("settings", "compare") => assert_eq!(plans.len(), 2),
            _ => {}
        }
    }
}
