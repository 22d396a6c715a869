//! The options and entry points of a fuzzing campaign: sets it up, hands it to `executor` and
//! evaluates the result.

use std::path::PathBuf;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::Result;

use super::budget::CampaignBudget;
use super::corpus::{Corpus, current_checkout};
use super::evaluation::CampaignResult;
use super::executor::CampaignExecutor;
use super::manifest::{CampaignManifest, CampaignStartInfo};
use super::read::read_shards;
use super::report::describe_finished_runs;
use super::scheduler::JobScheduler;
use super::store::CampaignStore;
use super::triage::TriageFile;
use crate::jobs::JobIdentity;
use crate::jobs::drive::{JobDriver, JobStop};
use crate::plan::options::run_options::RunOptions;
use crate::results::OutputFolder;
use crate::stored::campaign_names::EarlierNames;
use crate::support::console::stdout;
use crate::support::exit::usage;

/// The options of a fuzzing campaign.
#[derive(Debug, Clone)]
pub(crate) struct FuzzOptions {
    /// The systems to test, by name.
    pub systems: Vec<String>,
    /// Additional `squall run` arguments for every run.
    pub with: Vec<String>,
    /// The time within which the campaign ends. Runs that are still in progress shortly before are
    /// stopped, and count only if they have recorded a violation.
    pub budget: Option<Duration>,
    /// Number of randomly generated runs, summed over all shards. Replays and reruns do not count.
    pub runs: Option<u64>,
    /// Number of concurrent jobs.
    pub jobs: usize,
    /// Whether that is only the first number, which then follows the load of the machine.
    pub adapts_jobs: bool,
    /// The seed that determines every run.
    pub seed: u64,
    /// This machine's shard of the campaign.
    pub share: CampaignShard,
    /// The output directory of this shard.
    pub out: PathBuf,
    /// Whether to use only the simulator. If false, the time is shared between simulated runs and
    /// runs on real processes.
    pub simulated: bool,
    /// Directory in which plans are kept between campaigns.
    pub corpus: Option<PathBuf>,
    /// Maximum size of the campaign's directory.
    pub keep_bytes: u64,
    /// For a running cluster: `--live` and the options that go with it.
    pub(crate) live_args: Vec<String>,
    /// The failures that are accepted, and so get little of the time.
    pub(crate) triage: Option<TriageFile>,
}

/// One machine's shard of a campaign: the runs whose number modulo `of` equals `index`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CampaignShard {
    /// The 0-based shard index.
    pub index: u32,
    /// The total number of shards.
    pub of: u32,
}

impl CampaignShard {
    /// The only shard of a campaign that runs on one machine.
    pub(crate) const ALL: CampaignShard = CampaignShard { index: 0, of: 1 };
}

/// The outcome of running one shard of a campaign.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct CampaignOutcome {
    /// The campaign's verdict and statistics. With several shards, they are incomplete until the
    /// shards' records are merged.
    pub(crate) result: CampaignResult,
    /// Whether the user interrupted the campaign.
    pub interrupted: bool,
}

/// Runs or resumes a fuzzing campaign whose budget counts from `began`. `publish` gets the result so
/// far at the start, after each failure and once a minute, and when an error ends the campaign.
pub(crate) fn run_campaign_since(
    began: Instant,
    options: &FuzzOptions,

    folder: Rc<OutputFolder>,
    publish: &dyn Fn(&CampaignResult) -> Result<()>,
) -> Result<CampaignOutcome> {
    let budget = CampaignBudget::new(began, options.budget);
    let corpus = options.corpus.as_deref();
    let corpus = corpus.map(|dir| Corpus::open(dir, &options.systems)).transpose()?;
    let mut scheduler = JobScheduler::new(options, corpus.as_ref());
    if options.simulated && scheduler.simulated_systems.len() < options.systems.len() {
        let other =
            options.systems.iter().find(|system| !scheduler.simulated_systems.contains(system));
        return Err(usage(
            format!("`{}` cannot be simulated", other.map_or("", String::as_str)),
            "`--sim` supports only `quorum` and `raft`",
        ));
    }
    // Reject incompatible arguments before the first run. If only the simulator cannot handle them,
    // continue without it.
    scheduler.new_run_generator(options.simulated).run_args(0)?;
    if !scheduler.simulated_systems.is_empty()
        && scheduler.new_run_generator(true).run_args(0).is_err()
    {
        scheduler.simulated_systems.clear();
    }
    let manifest = CampaignManifest {
        squall_fuzz: 1,
        version: crate::support::build::ID.into(),
        seed: options.seed,
        systems: options.systems.clone(),
        with: options.with.clone(),
        simulated: options.simulated,
        shard: options.share.index,
        of: options.share.of,
        began: CampaignStartInfo { inputs: hash_inputs(options), ..CampaignStartInfo::capture() },
        complete: false,
        written: None,
        merged: None,
    };

    let mut store = CampaignStore::open(folder, manifest, options.keep_bytes)?;
    if !store.records.is_empty() {
        let runs = describe_finished_runs(store.records.values());
        stdout::print_note(&format!("resuming after {runs} in {}", options.out.display()));
    }
    store.compress_until = budget.compress_until();
    store.manifest.began.budget_ms =
        options.budget.and_then(|budget| budget.as_millis().try_into().ok());
    store.manifest.began.runs = options.runs;
    let checkouts = corpus
        .as_ref()
        .map_or_else(|| current_checkout(&options.systems), |it| it.checkouts.clone());
    store.manifest.began.checkouts.extend(checkouts);
    store.write_manifest()?;
    if let Some(corpus) = &corpus {
        let known = corpus.read_known_failures()?;
        let open = known.iter().filter(|it| !it.untested && it.clean_runs_remaining() > 0);
        for lost in open.filter(|it| !corpus.has_plan_of(it)) {
            stdout::print_note(&format!(
                "the corpus has no plan that reproduces the known failure `{}`, so Squall cannot \
                 confirm a fix; once the bug is fixed, comment out the failure's line in {} with \
                 a leading #",
                lost.name,
                corpus.known.path().display()
            ));
        }
        store.save_known_failures(known, options.corpus.as_deref())?;
    }
    let earlier = EarlierNames::new(store.manifest.began.checkouts.clone(), &store.known_failures);
    store.triage = options.triage.clone().unwrap_or_default().adapted_to(&earlier);
    let evaluate = |interrupted: bool| -> Result<CampaignResult> {
        let mut campaign = read_shards(std::slice::from_ref(&options.out))?;
        campaign.expected_shards = interrupted.then_some(0);
        options.triage.iter().for_each(|triage| campaign.apply_triage(triage));
        Ok(CampaignResult::from_campaign(&campaign))
    };
    let publish = || publish(&evaluate(true)?);
    store.create_scratch_dir()?;
    let mut executor = CampaignExecutor::new(scheduler, store, budget, &publish);
    let mut driver = JobDriver::new(executor.job_terms()?)?;
    let ended = publish().and_then(|()| driver.drive(&mut executor));
    let mut store = executor.into_store();
    store.remove_scratch_dirs();
    ended.inspect_err(|_| drop(publish()))?;
    let interrupted = driver.is_interrupted();
    if !interrupted && !matches!(driver.stop(), Some(JobStop::Unhealthy(_))) {
        store.mark_complete()?;
    }
    Ok(CampaignOutcome { result: evaluate(interrupted)?, interrupted })
}

/// Hashes the programs and files that a campaign tests, with the default of each setting.
fn hash_inputs(options: &FuzzOptions) -> Option<JobIdentity> {
    let mut run = RunOptions::parse_for_job(&options.with).ok()?;
    run.test.set.clear();
    let runs = options.systems.iter().map(|system| {
        run.test.system = Some(system.clone());
        run.clone()
    });
    Some(JobIdentity::from_inputs(&runs.collect::<Vec<_>>(), Vec::new()))
}

#[cfg(test)]
impl FuzzOptions {
    /// Returns the options of a campaign of 100 real runs of `raft`.
    pub(super) fn sample() -> FuzzOptions {
        FuzzOptions {
            systems: vec!["raft".into()],
            with: Vec::new(),
            budget: None,
            runs: Some(100),
            jobs: 1,
            adapts_jobs: false,
            seed: 7,
            share: CampaignShard::ALL,
            out: "unused".into(),
            simulated: false,
            corpus: None,
            keep_bytes: 1 << 30,
            live_args: Vec::new(),
            triage: None,
        }
    }
}
