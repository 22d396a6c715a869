//! Executes the runs of a comparison: every setting under every fault profile, one run at a time.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;
use serde::Serialize;

use super::cell::{Cell, Span};
use super::measured::{Measured, measure};
use super::predict;
use super::theory::{Fits, Point};
use crate::campaign::{Order, Pool};
use crate::options::plan::{is_cluster_file, of_words};
use crate::report::stdout;
use crate::results::LATEST;
use crate::seed::derived_seed;
use crate::seed::generator;
use crate::seed::shuffle;

/// One of the settings being compared.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Variant {
    /// The setting's name in reports.
    pub(crate) name: String,
    /// The `squall run` arguments that select the setting.
    pub(crate) words: Vec<String>,
}

/// The settings, faults and run parameters of a comparison.
#[derive(Debug, Clone)]
pub(crate) struct Options {
    pub(crate) variants: Vec<Variant>,
    /// Fault profiles, in the syntax of `--faults`.
    pub(crate) faults: Vec<String>,
    /// Client counts at which each setting is also run without a rate limit or faults.
    pub(crate) concurrency: Vec<u32>,
    pub(crate) time_ms: u64,
    pub(crate) repetitions: u32,
    pub(crate) seed: u64,
    pub(crate) out: PathBuf,
    /// Whether to keep the directory of every run.
    pub(crate) keep_runs: bool,
}

/// One setting's throughput and latency as the number of clients grows.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Scaling {
    pub(crate) setting: String,
    /// One measurement per run.
    pub(crate) points: Vec<Point>,
    /// The fitted scaling laws; `None` if there are too few client counts.
    pub(crate) fits: Option<Fits>,
}

/// All measurements of a comparison.
#[derive(Debug, Clone, Default)]
pub(crate) struct Played {
    /// The cells, ordered by setting and then by fault profile.
    pub(crate) cells: Vec<Cell>,
    pub(crate) scaling: Vec<Scaling>,
    /// Whether the user interrupted the comparison.
    pub(crate) interrupted: bool,
}

/// Clients per key in the scaling runs.
const CLIENTS_PER_KEY: u32 = 5;

/// One run to execute in each repetition.
#[derive(Debug, Clone, Copy)]
enum Job {
    /// A run for the cell with this index.
    Cell(usize),
    /// A scaling run: the setting's index and the number of clients.
    Load(usize, u32),
}

/// Executes all runs of a comparison.
///
/// # Errors
/// If a setting cannot be run or its directory cannot be written.
pub(crate) fn play(options: &Options) -> Result<Played> {
    let mut played = Played::begin(options)?;
    let loads = |place| options.concurrency.iter().map(move |clients| Job::Load(place, *clients));
    let jobs: Vec<Job> = (0..played.cells.len())
        .map(Job::Cell)
        .chain((0..played.scaling.len()).flat_map(loads))
        .collect();
    let mut pool = Pool::new()?;
    let total = jobs.len() * options.repetitions as usize;
    for repetition in 0..options.repetitions {
        let mut order = jobs.clone();
        shuffle(&mut order, &mut generator(options.seed + u64::from(repetition), "compare"));
        for (place, job) in order.into_iter().enumerate() {
            let number = repetition as usize * jobs.len() + place + 1;
            let out = options.out.join(format!("run-{number}"));
            let words = job.words(options, &played.cells, repetition);
            let words = words.into_iter().map(Into::into).collect();
            pool.start((), out.clone(), Order { words, ..Order::default() })?;
            if pool.next()?.is_some_and(|done| done.interrupted) {
                played.interrupted = true;
                return Ok(played);
            }
            let mut measured = measure(&out);
            measured.folder = options.keep_runs.then(|| out.join(LATEST).display().to_string());
            let said = played.take(job, measured, &out);
            stdout::note(&format!("{number:>3} of {total}  {said}"));
        }
    }
    for scaling in &mut played.scaling {
        scaling.fits = Fits::of(&scaling.points);
    }
    Ok(played)
}

impl Played {
    /// Creates the cells and scaling series, all still empty.
    fn begin(options: &Options) -> Result<Played> {
        let mut played = Played::default();
        for variant in &options.variants {
            for faults in &options.faults {
                let plan = of_words(&words(options, variant, faults, 0))?;
                played.cells.push(Cell {
                    setting: variant.name.clone(),
                    faults: faults.clone(),
                    theory: predict(&plan.system),
                    runs: Vec::new(),
                    example: None,
                    trouble: None,
                });
            }
            if !options.concurrency.is_empty() {
                let setting = variant.name.clone();
                played.scaling.push(Scaling { setting, points: Vec::new(), fits: None });
            }
        }
        Ok(played)
    }

    /// Records a run and returns a one-line summary. Unless all runs are kept, deletes the run
    /// directory except for a cell's first violation.
    fn take(&mut self, job: Job, measured: Measured, out: &Path) -> String {
        let place = match job {
            Job::Cell(place) => place,
            Job::Load(place, clients) => {
                if measured.folder.is_none() {
                    let _ = fs::remove_dir_all(out);
                }
                let tails = [measured.read, measured.write];
                let means: Vec<f64> = tails.iter().flatten().map(|tail| tail.mean_ms).collect();
                let mean_ms = means.iter().sum::<f64>() / means.len() as f64;
                let scaling = &mut self.scaling[place];
                let Some(per_second) = measured.per_second.filter(|_| !means.is_empty()) else {
                    let why = measured.reason.unwrap_or_default();
                    return format!(
                        "{}, {clients} clients: no operation succeeded {why}",
                        scaling.setting
                    );
                };
                scaling.points.push(Point { clients, per_second, mean_ms });
                return format!("{}, {clients} clients: {per_second:.0} ops/s", scaling.setting);
            }
        };
        let cell = &mut self.cells[place];
        let said = match measured.violated {
            Some(true) => "violation found".to_owned(),
            Some(false) => "valid".to_owned(),
            None => {
                let why = measured.reason.clone().unwrap_or_default();
                cell.trouble =
                    cell.trouble.take().or(Some(why.clone()).filter(|it| !it.is_empty()));
                if why.is_empty() { "inconclusive".into() } else { format!("inconclusive: {why}") }
            }
        };
        if measured.violated == Some(true) && cell.example.is_none() {
            cell.example = Some(out.join(LATEST).display().to_string());
        } else if measured.folder.is_none() {
            // Delete runs that are not needed as an example, to save disk space.
            let _ = fs::remove_dir_all(out);
        }
        let said = format!("{}, {}: {said}", cell.setting, cell.faults);
        cell.runs.push(measured);
        said
    }
}

impl Job {
    fn words(self, options: &Options, cells: &[Cell], repetition: u32) -> Vec<String> {
        match self {
            Job::Cell(place) => {
                let variant = &options.variants[place / options.faults.len()];
                words(options, variant, &cells[place].faults, repetition)
            }
            Job::Load(place, clients) => {
                let mut words = words(options, &options.variants[place], "none", repetition);
                let per_key = clients.min(CLIENTS_PER_KEY);
                words.extend([
                    format!("--clients={clients}"),
                    format!("--clients-per-key={per_key}"),
                    "--rate=0".into(),
                ]);
                words
            }
        }
    }
}

impl Options {
    /// Returns the longest default run time of any setting whose cluster file has `returns` or
    /// `takes_over`, or 0. Settings that cannot be planned are reported later, when they run.
    pub(crate) fn time_for_slow_stores_ms(&self) -> u64 {
        let default_ms = |variant: &Variant, faults: &String| {
            let mut words = words(self, variant, faults, 0);
            words.retain(|word| !word.starts_with("--time="));
            let plan = of_words(&words).ok().filter(|plan| !plan.schedule.is_empty())?;
            plan.system.settings().rhythm().map(|_| plan.timing.total_ms())
        };
        let of_variant = |variant| self.faults.iter().filter_map(move |it| default_ms(variant, it));
        self.variants.iter().flat_map(of_variant).max().unwrap_or(0)
    }
}

/// Builds the `squall run` arguments. All settings of a repetition share a seed, and so get the
/// same operations and faults.
fn words(options: &Options, variant: &Variant, faults: &str, repetition: u32) -> Vec<String> {
    let seed = derived_seed(options.seed, repetition.into());
    let common = [
        format!("--faults={faults}"),
        format!("--time={}ms", options.time_ms),
        format!("--seed={seed}"),
    ];
    // Default to the register workload, which the theory covers. A cluster file selects its own.
    let is_said = |word: &String| word.starts_with("--workload") || is_cluster_file(word);
    let plain = (!variant.words.iter().any(is_said)).then(|| "--workload=register".to_owned());
    variant.words.iter().cloned().chain(plain).chain(common).collect()
}

impl Scaling {
    /// Returns the ranges of throughput and mean latency over the runs with this many clients.
    pub(crate) fn with(&self, clients: u32) -> Option<(Span, Span)> {
        let of = |figure: fn(&Point) -> f64| {
            Span::of(self.points.iter().filter(|it| it.clients == clients).map(figure).collect())
        };
        Some((of(|point| point.per_second)?, of(|point| point.mean_ms)?))
    }

    /// Returns the distinct client counts, ascending.
    pub(crate) fn loads(&self) -> Vec<u32> {
        let mut loads: Vec<u32> = self.points.iter().map(|point| point.clients).collect();
        loads.sort_unstable();
        loads.dedup();
        loads
    }
}
