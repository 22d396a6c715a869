//! What a night is to do, and how it begins and ends. `player` makes its runs.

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

/// Most bytes that a night keeps, if nobody says another number.
const KEEP_BYTES: u64 = 2 << 30;

/// What a night is to do.
#[derive(Debug, Clone)]
pub struct Options {
    /// The systems to test, by name.
    pub systems: Vec<String>,
    /// Further words for every run.
    pub with: Vec<String>,
    /// Starts no new run after this time.
    pub budget: Option<Duration>,
    /// Runs of the search in all, those of other machines included.
    pub runs: Option<u64>,
    /// Runs at once.
    pub jobs: usize,
    /// Decides every run.
    pub seed: u64,
    /// This machine's part.
    pub share: Share,
    /// The folder of this part.
    pub out: PathBuf,
}

/// How a night searches, and what it keeps.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Tuning {
    /// Whether all runs are simulated. Else the simulator gets a share of the time.
    pub simulated: bool,
    /// Has no effect: choosing storms by what others had found did not find bugs sooner.
    pub guided: bool,
    /// Where plans are kept from night to night.
    pub corpus: Option<PathBuf>,
    /// Most bytes of the night's folder.
    pub keep_bytes: u64,
}

impl Default for Tuning {
    fn default() -> Tuning {
        Tuning { simulated: false, guided: false, corpus: None, keep_bytes: KEEP_BYTES }
    }
}

/// Which runs are this machine's: those whose number is `index` modulo `of`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Share {
    /// From 0.
    pub index: u32,
    /// Machines in all.
    pub of: u32,
}

impl Share {
    /// One machine does everything.
    pub const ALL: Share = Share { index: 0, of: 1 };
}

/// How a night ended.
#[derive(Debug, Clone, PartialEq)]
pub struct Played {
    /// What it is worth, if this machine did all of it.
    pub(crate) judged: Judged,
    /// Whether a person ended it early.
    pub interrupted: bool,
}

/// Plays a night, or goes on with one.
///
/// # Errors
/// If the folder cannot be written, or no run fits to the further words.
pub fn play(options: &Options) -> Result<Played> {
    play_tuned(options, &Tuning::default())
}

/// The same, with all that can be set.
///
/// # Errors
/// As [`play`]; if the corpus cannot be written, or nothing is left to simulate.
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
    // Whether anything fits is known before the first run. What only real processes can do is no
    // reason to give up a night of them.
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
