//! The configurations, faults and run lengths of a comparison.

use std::path::PathBuf;

use crate::jobs::JobIdentity;
use crate::plan::options::plan::is_cluster_file;
use crate::plan::options::run_options::RunOptions;
use crate::support::seed::seed_for_run;

/// A configuration of the system under test, to be measured against others by `squall compare`.
#[derive(Debug, Clone)]
pub(crate) struct ComparedConfiguration {
    /// The configuration's name in reports.
    pub(crate) name: String,
    pub(crate) run: RunOptions,
}

/// The system configurations, faults and run parameters of a comparison.
#[derive(Debug, Clone)]
pub(crate) struct CompareOptions {
    pub(crate) variants: Vec<ComparedConfiguration>,
    /// Fault profiles, in the syntax of `--faults`.
    pub(crate) faults: Vec<String>,
    /// Whether the user has named no faults.
    pub(crate) has_default_faults: bool,
    /// Numbers of clients at which to measure throughput. Each configuration gets an extra run per
    /// number, without faults or a rate limit.
    pub(crate) client_counts: Vec<u32>,
    pub(crate) time_ms: u64,
    /// The length of runs without faults.
    pub(crate) calm_time_ms: u64,
    /// The length of runs with power failures, or why the comparison has no such rows.
    pub(crate) power_time_ms: Result<u64, String>,
    /// Whether all configurations are cluster files, of which some have `[settings]`.
    pub(crate) compares_settings: bool,
    pub(crate) repetitions: u32,
    /// Whether the user has left the number of runs open, so that needless ones are skipped.
    pub(crate) has_default_repetitions: bool,
    /// The most runs at a time, of those that measure neither latency nor outages.
    pub(crate) jobs: usize,
    pub(crate) seed: u64,
    pub(crate) out: PathBuf,
    /// Whether to keep the directory of every run.
    pub(crate) keep_runs: bool,
    /// `--live` and its options if the configurations are running clusters, and otherwise nothing.
    pub(crate) live_args: Vec<String>,
}

impl CompareOptions {
    /// Identifies this comparison for its journal. `guarantee` is the value of `--promises`.
    pub(crate) fn identity(&self, guarantee: Option<&str>) -> JobIdentity {
        let options = CompareOptions { out: PathBuf::new(), ..self.clone() };
        let runs: Vec<RunOptions> = self.variants.iter().map(|it| it.run.clone()).collect();
        JobIdentity::new(&format!("{options:?} {guarantee:?}"), &runs, Vec::new())
    }

    /// Returns the length of a run with `faults`.
    fn run_time_ms(&self, faults: &str) -> u64 {
        if faults == "none" { self.calm_time_ms } else { self.time_ms }
    }

    /// Returns how long the slowest configuration would run by default, without `--time`.
    ///
    /// Only cluster files with settings, or with a restart or failover time, count; without any,
    /// the result is 0. Invalid configurations are skipped here and reported when they run.
    pub(crate) fn longest_default_duration_ms(&self) -> u64 {
        let default_ms = |variant: &ComparedConfiguration, faults: &String| {
            let mut run = self.run_options(variant, faults, 0);
            run.test.time = None;
            let plan = run.to_plan().ok().filter(|plan| !plan.schedule.is_empty())?;
            let counts = self.compares_settings || plan.system.spec().recovery_times.is_some();
            counts.then(|| plan.timing.total_ms())
        };
        let variant_times =
            |variant| self.faults.iter().filter_map(move |it| default_ms(variant, it));
        self.variants.iter().flat_map(variant_times).max().unwrap_or(0)
    }

    /// Returns the options of one run. The seed depends on `repetition` but not on `variant`, so
    /// that every configuration faces the same operations and faults.
    pub(crate) fn run_options(
        &self,
        variant: &ComparedConfiguration,
        faults: &str,
        repetition: u32,
    ) -> RunOptions {
        let mut own = RunOptions::default();
        // Faults that are left unnamed include those that the store `survives`.
        let is_default = self.has_default_faults
            && variant
                .run
                .planner()
                .is_ok_and(|it| it.faults_spec() == faults && it.named_faults().is_none());
        own.test.faults = (!is_default).then(|| faults.into());
        own.test.time = Some(self.run_time_ms(faults));
        own.test.seed = Some(seed_for_run(self.seed, repetition.into()));
        let mut run = own.or(&variant.run);
        // Default to the register workload, which the theory covers. A cluster file selects its own.
        if !is_cluster_file(run.test.system_name()) {
            run.test.workload.get_or_insert("register".into());
        }
        run
    }
}
