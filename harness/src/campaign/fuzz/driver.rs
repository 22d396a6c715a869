//! The options and entry points of a fuzzing campaign: sets it up, hands it to `executor` and
//! evaluates the result.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;

use super::corpus::Corpus;
use super::evaluation::CampaignResult;
use super::executor::CampaignExecutor;
use super::scheduler::JobScheduler;
use super::store::{CampaignManifest, CampaignStart, CampaignStore, kept_run_path};
use crate::exit::usage;
use crate::report::stdout;

/// Default limit on the size of a campaign's directory.
const KEEP_BYTES_DEFAULT: u64 = 2 << 30;

/// The systems, budget, seed and shard of a fuzzing campaign.
#[derive(Debug, Clone)]
pub struct FuzzOptions {
    /// The systems to test, by name.
    pub systems: Vec<String>,
    /// Additional `squall run` arguments for every run.
    pub with: Vec<String>,
    /// Time after which no new search run is started.
    pub budget: Option<Duration>,
    /// Total number of search runs across all shards.
    pub runs: Option<u64>,
    /// Number of concurrent jobs.
    pub jobs: usize,
    /// The seed that determines every run.
    pub seed: u64,
    /// This machine's shard of the campaign.
    pub share: CampaignShard,
    /// The output directory of this shard.
    pub out: PathBuf,
}

/// Advanced campaign options: simulation, corpus and disk limit.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct FuzzTuning {
    /// Whether all runs are simulated. Otherwise the simulator gets only part of the time.
    pub simulated: bool,
    /// Ignored. Choosing faults by earlier coverage did not find bugs any sooner.
    pub guided: bool,
    /// Directory in which plans are kept between campaigns.
    pub corpus: Option<PathBuf>,
    /// Maximum size of the campaign's directory.
    pub keep_bytes: u64,
}

impl Default for FuzzTuning {
    fn default() -> FuzzTuning {
        FuzzTuning { simulated: false, guided: false, corpus: None, keep_bytes: KEEP_BYTES_DEFAULT }
    }
}

/// One machine's shard of a campaign: the runs whose number modulo `of` equals `index`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CampaignShard {
    /// The 0-based shard index.
    pub index: u32,
    /// The total number of shards.
    pub of: u32,
}

impl CampaignShard {
    /// The only shard of a campaign that runs on one machine.
    pub const ALL: CampaignShard = CampaignShard { index: 0, of: 1 };
}

/// The outcome of running one shard of a campaign.
#[derive(Debug, Clone, PartialEq)]
pub struct CampaignOutcome {
    /// The result, which is only complete if this is the only shard.
    pub(crate) result: CampaignResult,
    /// Whether the user interrupted the campaign.
    pub interrupted: bool,
}

/// Runs or resumes a fuzzing campaign with the default tuning.
///
/// # Errors
/// If the output directory is not writable, or no run is compatible with the additional arguments.
pub fn run_campaign(options: &FuzzOptions) -> Result<CampaignOutcome> {
    run_campaign_tuned(options, &FuzzTuning::default())
}

/// Runs or resumes a fuzzing campaign with explicit tuning.
///
/// # Errors
/// As for [`run_campaign`], or if the corpus is not writable or a system cannot be simulated as
/// requested.
pub fn run_campaign_tuned(options: &FuzzOptions, tuning: &FuzzTuning) -> Result<CampaignOutcome> {
    let corpus = tuning.corpus.as_deref();
    let corpus = corpus.map(|dir| Corpus::open(dir, &options.systems)).transpose()?;
    let mut scheduler = JobScheduler::new(options, tuning, corpus.as_ref());
    if tuning.simulated && scheduler.simulated_systems.len() < options.systems.len() {
        let other =
            options.systems.iter().find(|system| !scheduler.simulated_systems.contains(system));
        return Err(usage(
            format!("`{}` cannot be simulated", other.map_or("", String::as_str)),
            "`--sim` supports only `quorum` and `raft`",
        ));
    }
    // Reject incompatible arguments before the first run. If only the simulator cannot handle them,
    // continue without it.
    scheduler.run_generator(tuning.simulated).run_args(0)?;
    if !scheduler.simulated_systems.is_empty() && scheduler.run_generator(true).run_args(0).is_err()
    {
        scheduler.simulated_systems.clear();
    }
    let manifest = CampaignManifest {
        squall_fuzz: 1,
        version: crate::build::ID.into(),
        seed: options.seed,
        systems: options.systems.clone(),
        with: options.with.clone(),
        simulated: tuning.simulated,
        shard: options.share.index,
        of: options.share.of,
        began: CampaignStart::now(),
        complete: false,
    };
    let store = CampaignStore::open(&options.out, manifest, tuning.keep_bytes)?;
    if let Some(corpus) = &corpus {
        let known = corpus.known.read()?;
        for lost in corpus.failures_without_plan(&known) {
            stdout::print_note(&format!(
                "the corpus has no plan that reproduces the known failure `{}`, so Squall cannot \
                 confirm a fix; once the bug is fixed, comment out the failure's line in {} with \
                 a leading #",
                lost.name,
                corpus.known.path().display()
            ));
        }
        store.save_known_failures(&known)?;
    }
    let mut executor = CampaignExecutor::new(scheduler, store);
    let interrupted = executor.run()?;
    let mut store = executor.into_store();
    store.remove_scratch_dirs();
    if !interrupted {
        store.mark_complete()?;
    }
    let mut result = CampaignResult::from_records(
        std::slice::from_ref(&store.manifest),
        (store.records.values(), store.batches.values()),
        interrupted.then_some(0),
    );
    for dir in result.groups.iter_mut().filter_map(|group| group.folder.as_mut()) {
        *dir = kept_run_path(&options.out.join(&*dir));
    }
    let shrinks = store.shrinks.values().cloned().map(|it| it.with_paths_under(&options.out));
    let result = result
        .with_shrinks(&shrinks.collect::<Vec<_>>(), !interrupted)
        .with_known_failures(store.known_failures()?, store.records.values());
    Ok(CampaignOutcome { result, interrupted })
}
