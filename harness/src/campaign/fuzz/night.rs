//! The options and entry points of a fuzzing campaign: sets it up, hands it to `executor` and
//! evaluates the result.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;

use super::corpus::Corpus;
use super::judge::Judged;
use super::next::Chooser;
use super::player::Player;
use super::store::{Began, Night, Store, run_in};
use crate::exit::usage;
use crate::report::stdout;

/// Default limit on the size of a campaign's directory.
const KEEP_BYTES: u64 = 2 << 30;

/// The systems, budget, seed and shard of a fuzzing campaign.
#[derive(Debug, Clone)]
pub struct Options {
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
    pub share: Share,
    /// The output directory of this shard.
    pub out: PathBuf,
}

/// Advanced campaign options: simulation, corpus and disk limit.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Tuning {
    /// Whether all runs are simulated. Otherwise the simulator gets only part of the time.
    pub simulated: bool,
    /// Ignored. Choosing faults by earlier coverage did not find bugs any sooner.
    pub guided: bool,
    /// Directory in which plans are kept between campaigns.
    pub corpus: Option<PathBuf>,
    /// Maximum size of the campaign's directory.
    pub keep_bytes: u64,
}

impl Default for Tuning {
    fn default() -> Tuning {
        Tuning { simulated: false, guided: false, corpus: None, keep_bytes: KEEP_BYTES }
    }
}

/// One machine's shard of a campaign: the runs whose number modulo `of` equals `index`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Share {
    /// The 0-based shard index.
    pub index: u32,
    /// The total number of shards.
    pub of: u32,
}

impl Share {
    /// The only shard of a campaign that runs on one machine.
    pub const ALL: Share = Share { index: 0, of: 1 };
}

/// The outcome of running one shard of a campaign.
#[derive(Debug, Clone, PartialEq)]
pub struct Played {
    /// The result, which is only complete if this is the only shard.
    pub(crate) judged: Judged,
    /// Whether the user interrupted the campaign.
    pub interrupted: bool,
}

/// Runs or resumes a fuzzing campaign with the default tuning.
///
/// # Errors
/// If the output directory is not writable, or no run is compatible with the additional arguments.
pub fn play(options: &Options) -> Result<Played> {
    play_tuned(options, &Tuning::default())
}

/// Runs or resumes a fuzzing campaign with explicit tuning.
///
/// # Errors
/// As for [`run_campaign`], or if the corpus is not writable or a system cannot be simulated as
/// requested.
pub fn play_tuned(options: &Options, tuning: &Tuning) -> Result<Played> {
    let corpus = tuning.corpus.as_deref();
    let corpus = corpus.map(|folder| Corpus::open(folder, &options.systems)).transpose()?;
    let mut chooser = Chooser::new(options, tuning, corpus.as_ref());
    if tuning.simulated && chooser.cores.len() < options.systems.len() {
        let other = options.systems.iter().find(|system| !chooser.cores.contains(system));
        return Err(usage(
            format!("`{}` cannot be simulated", other.map_or("", String::as_str)),
            "`--sim` supports only `quorum` and `raft`",
        ));
    }
    // Reject incompatible arguments before the first run. If only the simulator cannot handle them,
    // continue without it.
    chooser.source(tuning.simulated).words(0)?;
    if !chooser.cores.is_empty() && chooser.source(true).words(0).is_err() {
        chooser.cores.clear();
    }
    let night = Night {
        squall_fuzz: 1,
        version: crate::build::ID.into(),
        seed: options.seed,
        systems: options.systems.clone(),
        with: options.with.clone(),
        simulated: tuning.simulated,
        shard: options.share.index,
        of: options.share.of,
        began: Began::now(),
        complete: false,
    };
    let store = Store::open(&options.out, night, tuning.keep_bytes)?;
    if let Some(corpus) = &corpus {
        let known = corpus.known.read()?;
        for lost in corpus.without_plan(&known) {
            stdout::note(&format!(
                "the corpus has no plan that reproduces the known failure `{}`, so Squall cannot \
                 confirm a fix; once the bug is fixed, comment out the failure's line in {} with \
                 a leading #",
                lost.name,
                corpus.known.path().display()
            ));
        }
        store.remember(&known)?;
    }
    let mut player = Player::new(chooser, store);
    let interrupted = player.play()?;
    let mut store = player.into_store();
    store.leave();
    if !interrupted {
        store.complete()?;
    }
    let mut judged = Judged::of(
        std::slice::from_ref(&store.night),
        (store.records.values(), store.batches.values()),
        interrupted.then_some(0),
    );
    for folder in judged.groups.iter_mut().filter_map(|group| group.folder.as_mut()) {
        *folder = run_in(&options.out.join(&*folder));
    }
    let shrinks = store.shrinks.values().cloned().map(|it| it.seen_from(&options.out));
    let judged = judged
        .with_shrinks(&shrinks.collect::<Vec<_>>(), !interrupted)
        .with_known(store.known()?, store.records.values());
    Ok(Played { judged, interrupted })
}
