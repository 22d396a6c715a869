//! `squall doctor FILE`: examines the clients of a cluster file, and remembers which ones passed.

use std::fs;
use std::io::Write;
use std::path::Path;

use anyhow::{Context, Result};
use clap::Parser;
use sha2::{Digest, Sha256};

use super::run::{self, RunArgs};
use crate::codec;
use crate::exit;
use crate::plan::Plan;
use crate::report::stdout;
use crate::report::words::broken;
use crate::run::examination::Found;
use crate::systems::SystemPlan;
use crate::systems::rhythm::Rhythm;

/// The file of a results folder that lists what passed.
const PASSED: &str = ".examined";

/// An examination is a run without faults and load.
#[derive(Debug, clap::Parser)]
struct Examination {
    #[command(flatten)]
    run: RunArgs,
}

/// How long a restart and a failover may each take in a store that is not known to be slow.
const WAIT_MS: u64 = 45_000;

/// Examines a cluster file and prints what was found. `wait_ms` is `--wait`.
pub(super) fn examine(file: &Path, wait_ms: Option<u64>, json: bool) -> Result<u8> {
    let words = ["run", "--faults=none", "--time=2s", "--seed=1", "--examine"];
    let file = file.to_str().ok_or_else(|| exit::usage("the path is not UTF-8", ""))?;
    // A name without a folder or an ending is a system.
    let file =
        if crate::options::plan::is_cluster_file(file) { file.into() } else { format!("./{file}") };
    let words = words.into_iter().chain([file.as_str()]);
    let Examination { run } = Examination::try_parse_from(words)?;
    let mut plan = run.first_plan()?;
    let allowance_ms = plan.system.settings().rhythm().map_or(0, Rhythm::allowance_ms);
    let wait_ms = wait_ms.unwrap_or(WAIT_MS + allowance_ms);
    plan.timing.recovery_bound_ms = wait_ms;
    plan.timing.start_bound_ms = plan.timing.start_bound_ms.max(wait_ms);
    stdout::note(&format!(
        "expected duration: 15 s, plus a restart and a failover of at most {} s each",
        wait_ms.div_ceil(1_000)
    ));
    let Some(folder) = run::examined(&run, &plan)? else { return Ok(exit::HARNESS_ERROR) };
    let text = fs::read_to_string(folder.examination()).context("read what was found")?;
    let found: Vec<Found> = codec::from_json(&text).context("read what was found")?;
    if json {
        stdout::print(&format!("{text}\n"));
    } else {
        found.iter().for_each(|found| stdout::print(&format!("{found}\n")));
    }
    stdout::note(&format!("the nodes' logs are in {}", folder.typed().display()));
    if found.iter().any(Found::is_wrong) {
        return Ok(exit::INVALID);
    }
    if found.iter().any(Found::is_open) {
        stdout::note("nothing wrong was found, but not everything could be examined");
        return Ok(exit::UNKNOWN);
    }
    remember(run.out(), &plan).context("remember that it passed")?;
    if !json {
        let unobserved = found.iter().filter(|found| found.is_unobserved());
        let unobserved: Vec<&str> = unobserved.map(|found| &*found.tried).collect();
        stdout::print(&match &unobserved[..] {
            [] => "nothing wrong was found: `squall run` can be trusted with this file\n".into(),
            steps => broken(&format!(
                "nothing wrong was found, but this was not observed: {}",
                steps.join("; ")
            )),
        });
    }
    Ok(exit::VALID)
}

/// Says once a run that nobody knows yet whether its clients tell the truth.
pub(super) fn say_unexamined(out: &Path, plan: &Plan) {
    let SystemPlan::ClusterFile(settings) = &plan.system else { return };
    let passed = fs::read_to_string(out.join(PASSED)).unwrap_or_default();
    if !passed.lines().any(|line| line == mark(plan)) {
        stdout::note(&format!(
            "the clients of {} are not examined yet; `squall doctor FILE` does it",
            settings.name
        ));
    }
}

fn remember(out: &Path, plan: &Plan) -> std::io::Result<()> {
    fs::create_dir_all(out)?;
    let mut file = fs::File::options().create(true).append(true).open(out.join(PASSED))?;
    writeln!(file, "{}", mark(plan))
}

/// A hash of the file's content and of the programs that it names. How long the store takes changes
/// nothing about its clients, and the examination itself proposes it.
fn mark(plan: &Plan) -> String {
    let SystemPlan::ClusterFile(settings) = &plan.system else { return String::new() };
    let mut cluster = settings.cluster.clone();
    (cluster.returns, cluster.takes_over) = (None, None);
    let known = (&cluster, &settings.programs);
    let text = codec::json(&known);
    Sha256::digest(text).iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The file to examine: the named one.
pub(super) fn named(file: &Path) -> Result<&Path> {
    if !file.exists() {
        let message = format!("{}: this file is missing", file.display());
        return Err(exit::usage(message, "`squall init` writes one"));
    }
    Ok(file)
}
