//! Implements `squall compare`, which measures several configurations side by side.

use std::path::{Path, PathBuf};
use std::rc::Rc;

use anyhow::Result;
use clap::ValueEnum;
use squall_checker::verdict::Verdict;

use super::job;
use crate::jobs::compare::report::{self, ComparisonReport};
use crate::jobs::compare::{
    self, CompareOptions, ComparedConfiguration, ComparisonGoal, ComparisonResults,
    RequiredGuarantee, WantedGuarantees,
};
use crate::jobs::drive::{JOURNAL_FILE, JobDriver, JobJournal, JobKind, JobTerms};
use crate::results::OutputFolder;

use crate::cli::no_sandbox;
use crate::host::sandbox::disks;
use crate::plan::options::plan::parse_setting;
use crate::plan::options::program::ProgramArgs;
use crate::plan::options::run_options::RunOptions;
use crate::plan::schedule::profiles;
use crate::stores::BUILT_IN_HEADING;
use crate::stores::quorum::VersionSchemeOption;
use crate::support::console::formatting::plural;
use crate::support::console::json_output::{self, JsonArgs};
use crate::support::console::stdout;
use crate::support::exit::{self, usage};
use crate::support::parse::duration::parse_time_ms;

/// Arguments of `squall compare`.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct CompareArgs {
    /// Configurations to compare, each a quoted string of `squall run` arguments, such as `"raft
    /// --nodes 5"`. A cluster file is run with every combination of its `[settings]` [default: the
    /// `quorum` store with every combination of `--r` and `--w`]
    #[arg(value_name = "CONFIGURATION")]
    settings: Vec<String>,

    /// For a cluster file: compare only this value of one of its `[settings]`; repeat the option
    /// for more values or settings
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_setting)]
    set: Vec<(String, String)>,

    /// Workload of all configurations, as for `squall run`. With `sql`, the report has a table of
    /// the anomalies and the strongest isolation of each [default: that of the cluster file, or else
    /// `register`; a built-in SQL client also runs `sql` at each isolation level]
    #[arg(long, value_name = "NAME")]
    workload: Option<String>,

    /// For the `sql` workload: pin a part of the table or the statements, as for `squall run`
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_setting)]
    sql: Vec<(String, String)>,

    /// For the `quorum` store: number of replicas of each key [default: 3]
    #[arg(long, help_heading = BUILT_IN_HEADING, value_name = "NUM", value_parser = clap::value_parser!(u32).range(1..=100))]
    n: Option<u32>,

    /// For the `quorum` store: number of replies that a read waits for, as a number or a range
    /// [default: 1..N]
    #[arg(long, help_heading = BUILT_IN_HEADING, value_name = "RANGE", value_parser = parse_range)]
    r: Option<QuorumSizeRange>,

    /// For the `quorum` store: number of acknowledgements that a write waits for, as a number or a
    /// range [default: 1..N]
    #[arg(long, help_heading = BUILT_IN_HEADING, value_name = "RANGE", value_parser = parse_range)]
    w: Option<QuorumSizeRange>,

    /// For the `quorum` store: whether reads write the value back to a quorum before they return;
    /// `on,off` compares both
    #[arg(
        long,
        help_heading = BUILT_IN_HEADING,
        value_name = "on|off",
        value_delimiter = ',',
        default_value = "on",
        hide_possible_values = true
    )]
    write_back: Vec<OnOff>,

    /// For the `quorum` store: methods of assigning versions to writes (see `squall run --help-all`),
    /// as a comma-separated list to compare, such as `quorum,wall-clock`
    #[arg(
        long,
        help_heading = BUILT_IN_HEADING,
        value_name = "SCHEMES",
        value_delimiter = ',',
        default_value = "quorum",
        hide_possible_values = true
    )]
    versions: Vec<VersionSchemeOption>,

    /// Faults to test each configuration under, as a comma-separated list. Each item is a fault
    /// profile, or fault kinds joined by `+`, and gets its own table row [default: `none,storm`;
    /// for a cluster file with `[settings]`, `survives` or default faults, `none` and the faults of
    /// `squall run`; in both cases also a row with power failures]
    #[arg(long, value_name = "FAULTS", value_delimiter = ',')]
    profiles: Vec<String>,

    /// Faults for one table row, as for `squall run`; repeat the option for more rows
    #[arg(long, value_name = "KINDS")]
    faults: Vec<String>,

    /// Also run each configuration without a rate limit at these client counts, such as
    /// `4,8,16,32,64`. With five or more counts, the report shows how throughput scales
    #[
        arg(
            long, value_name = "NUMS", value_delimiter = ',',
            value_parser = clap::value_parser!(u32).range(3..=1_000)
        )
    ]
    concurrency: Vec<u32>,

    /// Guarantee that a configuration must provide to be recommended: `linearizable`,
    /// `fresh-reads` (no read misses an acknowledged write), or any of `regular`, `durable`,
    /// `read-your-writes` and `monotonic-reads`, separated by commas. For `[settings]`, also any
    /// other value of `promises`, such as `si` [default: `linearizable`; for `[settings]`, the
    /// strongest guarantee that a combination declares]
    #[arg(long = "promises", alias = "guarantee", value_name = "GUARANTEE")]
    guarantee: Option<String>,

    /// Length of each run [default: 5s, or longer if the restart and failover times in a cluster
    /// file (`returns`, `takes_over`) require it]
    #[arg(long, value_name = "TIME", value_parser = parse_time_ms)]
    time: Option<u64>,

    /// Number of runs of each configuration under each set of faults [default: 3, but for a cluster
    /// file only 1 once it has lost writes; 1 with power failures]
    #[arg(long = "runs", alias = "repetitions", value_name = "NUM", value_parser = clap::value_parser!(u32).range(1..=1_000))]
    repetitions: Option<u32>,

    /// Number of runs to execute in parallel, of those that measure neither latency nor outages
    /// [default: 2 for each CPU]
    #[arg(long, value_name = "NUM", conflicts_with = "live", value_parser = clap::value_parser!(u8).range(1..=64))]
    jobs: Option<u8>,

    /// Program under test, as for `squall run`. Repeat the option to run each configuration with
    /// each program: `--program old=PATH --program new=PATH`
    #[arg(long, value_name = "[NAME=]PATH")]
    program: Vec<String>,

    /// Seed for all random choices [default: a random seed, printed first]
    #[arg(long, value_name = "NUM")]
    seed: Option<u64>,

    /// Compare the settings of an already running cluster, which a URL or a cluster file names
    #[arg(long, conflicts_with = "program")]
    live: bool,

    #[command(flatten)]
    allow: crate::cli::live::AllowArgs,

    /// Keep the directory of every run. By default, only the first run with a violation is kept for
    /// each table row
    #[arg(long)]
    keep_runs: bool,

    /// Print all tables, as `compare.txt` has them
    #[arg(long)]
    verbose: bool,

    /// Directory for the HTML report and the tables; an unfinished comparison in this directory is
    /// resumed if nothing has changed [default: results/compare-SEED]
    #[arg(long, visible_alias = "to", value_name = "DIR")]
    out: Option<PathBuf>,

    #[command(flatten)]
    json: JsonArgs,

    #[command(flatten)]
    sandbox: no_sandbox::NoSandboxArgs,
}

/// The value of an option that is either `on` or `off`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum OnOff {
    On,
    Off,
}

/// An inclusive range of quorum sizes, as given to `--r` or `--w`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct QuorumSizeRange(u32, u32);

fn parse_range(text: &str) -> Result<QuorumSizeRange, String> {
    let (from, to) = text.split_once("..").unwrap_or((text, text));
    let numbers = from.parse().ok().zip(to.parse().ok());
    let range = numbers.filter(|(from, to)| (1..=*to).contains(from));
    range
        .map(|(from, to)| QuorumSizeRange(from, to))
        .ok_or_else(|| "expected a number, or a range such as 1..3".to_owned())
}

/// Runs or resumes the comparison and prints its tables. Violations are measurements here and do not
/// affect the exit code.
pub(in crate::cli) fn run_compare(args: &CompareArgs) -> Result<u8> {
    args.json.apply()?;
    let seed = job::choose_seed(args.seed, args.out.as_deref().filter(|_| !args.live))?;
    stdout::print_note(&format!("seed {seed}"));
    let options = options_from_args(args, seed)?;
    let mut results = ComparisonResults::new(&options)?;
    let goal = choose_goal(&options, &results, args.guarantee.as_deref())?;
    let queue = compare::schedule_runs(&options, &results, &goal);
    let mut names = Vec::from_iter(queue.iter().map(|run| &*run.name));
    names.extend(report::REPORT_FILES);
    names.push(JOURNAL_FILE);
    let folder = Rc::new(OutputFolder::for_job(&options.out, "--out", &names)?);
    let journal = if args.live {
        JobJournal::without_file(Rc::clone(&folder))
    } else {
        JobJournal::open(Rc::clone(&folder), seed, options.identity(args.guarantee.as_deref()))?
    };
    let terms = JobTerms::new(JobKind::Comparison, compare::mean_run_time(&queue));
    let mut driver =
        JobDriver::new(JobTerms { jobs: options.jobs, ..terms })?.with_journal(journal);
    let key_movement = measure_quorum_key_movement(&options.variants);
    let write = |results: &ComparisonResults, with_theory: bool| {
        let report = ComparisonReport::new(results, &goal, &options, with_theory, key_movement);
        json_output::set_document(|| report::render_json(&report));
        let render = if args.verbose { report::render_text } else { report::render_brief };
        (
            render(&report),
            folder.write_reports(&report::REPORT_FILES, &report::render_files(&report)),
        )
    };
    let publish = |results: &ComparisonResults| write(results, false).1;
    let ended =
        compare::run_comparison(&options, queue, &mut driver, &folder, &mut results, &publish);
    let (text, written) = write(&results, true);
    crate::cli::clean::mention_kept_data(&options.out);
    let account = results.account();
    stdout::print(&text);
    let finished = job::finish(
        &driver,
        &account,
        written,
        (!args.live).then_some(seed),
        &options.out.join("compare.html"),
    );
    finished.and(ended)?;
    Ok(exit::code_for_verdict(account.limit_verdict(Verdict::Valid), account.interrupted))
}

/// Decides the configurations, the faults and the length of the runs.
pub(in crate::cli) fn options_from_args(args: &CompareArgs, seed: u64) -> Result<CompareOptions> {
    let mut configurations = variants_from_args(args)?;
    for ComparedConfiguration { name, run } in &mut configurations {
        run.refuse_scenario()?;
        let test = &mut run.test;
        let shared = [
            (test.time.is_some(), "--time"),
            (test.faults.is_some(), "--faults"),
            (test.seed.is_some(), "--seed"),
            (test.workload.is_some() && args.workload.is_some(), "--workload"),
        ];
        if let Some((_, flag)) = shared.iter().find(|it| it.0) {
            return Err(usage(
                format!("the configuration `{name}` has `{flag}`, which all configurations share"),
                format!("pass `{flag}` to `squall compare` itself, outside the quotes"),
            ));
        }
        test.workload = test.workload.take().or(args.workload.clone());
        test.sql.extend(args.sql.iter().cloned());
    }
    let files =
        configurations.iter().map(|it| Ok(it.run.test.read_cluster_file()?.map(|it| it.cluster)));
    // Empty unless every configuration is a cluster file.
    let files = files.collect::<Result<Option<Vec<_>>>>()?.unwrap_or_default();
    let compares_settings = files.iter().any(|file| !file.settings.is_empty());
    let profiles = args.profiles.iter().map(|it| it.replace('+', ","));
    let mut faults: Vec<String> = profiles.chain(args.faults.iter().cloned()).collect();
    let has_default_faults = faults.is_empty();
    if has_default_faults {
        faults = vec!["none".into(), profiles::DEFAULT.into()];
        if args.live
            || compares_settings
            || files.first().is_some_and(|file| file.usual.faults.is_some())
            || files.iter().any(|file| !file.survives.is_empty())
        {
            configurations[0].run.planner()?.faults_spec().clone_into(&mut faults[1]);
            if args.live && files.iter().all(|file| file.fault.is_empty()) {
                faults.pop();
            }
            faults.dedup();
        }
    }
    let usual_ms = files.iter().filter_map(|file| Some(file.usual.time?.as_ms())).max();
    let time_ms = args.time.or(usual_ms).unwrap_or(DEFAULT_TIME_MS);
    let variants = compare::cross_settings(&configurations, &args.set)?;
    let n_cpus = std::thread::available_parallelism().map_or(1, usize::from);
    let mut options = CompareOptions {
        variants: combine_variants_with_programs(variants, &args.program)?,
        faults,
        has_default_faults,
        client_counts: args.concurrency.clone(),
        time_ms,
        calm_time_ms: time_ms,
        power_time_ms: Ok(time_ms),
        compares_settings,
        repetitions: args.repetitions.unwrap_or(DEFAULT_REPETITIONS),
        has_default_repetitions: args.repetitions.is_none(),
        // Runs mostly wait, for a fault to end or a node to start.
        jobs: if args.live { 1 } else { args.jobs.map_or(n_cpus * 2, usize::from) },
        seed,
        out: args.out.clone().unwrap_or_else(|| format!("results/compare-{seed}").into()),
        keep_runs: args.keep_runs,
        live_args: args.allow.live_run_args(args.live),
    };
    for variant in &options.variants {
        let mut plan = variant.run.to_plan()?;
        crate::cli::live::validate_live_flag(&plan, args.live)?;
        plan.system.read_secrets()?;
        if args.live {
            crate::cli::live::check_servers(&mut plan, &args.allow)?;
        } else {
            crate::cli::runs::run::validate_cluster_size(&plan)?;
        }
    }
    if args.time.is_none() {
        options.time_ms = time_ms.max(options.longest_default_duration_ms());
    }
    if !compares_settings {
        options.calm_time_ms = options.time_ms;
    }
    options.power_time_ms = match disks::unavailable_reason() {
        _ if args.live => Err("Squall cannot cut the power of a running cluster".into()),
        _ if !has_default_faults => Err("`--faults` or `--profiles` chose other faults".into()),
        Some(why) => Err(format!("this machine {why}")),
        // One failure of all nodes shows what is lost, and a default run has time for three faults.
        None => Ok(args
            .time
            .unwrap_or((options.time_ms / 2).max(options.time_ms.min(POWER_TIME_MS_MIN)))),
    };
    for faults in &options.faults {
        for variant in &options.variants {
            no_sandbox::check_job_run(&options.run_options(variant, faults, 0))?;
        }
    }
    if let Some(faults) = options.faults.last().filter(|_| has_default_faults) {
        for variant in &options.variants {
            let planner = options.run_options(variant, faults, 0).planner()?;
            let why = planner
                .given
                .test
                .faults
                .as_ref()
                .map(|_| "all configurations get the same faults; `--faults` chooses them");
            let why = why.filter(|_| planner.usual.test.named_faults().is_none());
            let plans = planner.first_plans(seed, options.repetitions);
            planner
                .describe_untested_claims(&plans, why, None)
                .inspect(|it| stdout::print_note_once(it));
        }
    }
    Ok(options)
}

/// Returns what a recommended configuration must provide, given the value of `--promises`.
fn choose_goal(
    options: &CompareOptions,
    empty: &ComparisonResults,
    guarantee: Option<&str>,
) -> Result<ComparisonGoal> {
    if options.compares_settings {
        // Registers have a word for it, but for sets no weaker guarantee rules out stale reads.
        let word = guarantee.map(|word| if word == "fresh-reads" { "linearizable" } else { word });
        let wanted = WantedGuarantees::new(&empty.cells, word).map_err(|why| usage(why, ""))?;
        return Ok(ComparisonGoal::Declared(wanted));
    }
    let parse = |word| {
        RequiredGuarantee::from_name(word).ok_or_else(|| {
            usage(
                format!(
                    "--promises {word}: choose `linearizable` or `fresh-reads`, or any of \
                     `regular`, `durable`, `read-your-writes` and `monotonic-reads`"
                ),
                "other guarantees need a cluster file with `[settings]`",
            )
        })
    };
    Ok(ComparisonGoal::Predicted(guarantee.map(parse).transpose()?.unwrap_or_default()))
}

/// Default duration of a run.
const DEFAULT_TIME_MS: u64 = 5_000;

const DEFAULT_REPETITIONS: u32 = 3;

/// Runs with power failures are shorter than the others only as long as they keep this duration.
const POWER_TIME_MS_MIN: u64 = 15_000;

/// Returns one configuration for each pair of variant and program under test. The program's name is
/// added to the label if there are several programs, or if the user gave it as `NAME=PATH`.
fn combine_variants_with_programs(
    variants: Vec<ComparedConfiguration>,
    programs: &[String],
) -> Result<Vec<ComparedConfiguration>> {
    let runs: Vec<_> = variants.iter().map(|variant| variant.run.clone()).collect();
    let mut all = Vec::new();
    for program in programs {
        let named = program.split_once('=').filter(|_| !Path::new(program).exists());
        let (name, path) = named.unwrap_or((program, program));
        let of_runs = ProgramArgs { program: Some(path.into()) }.programs_for_runs(&runs)?;
        for (variant, path) in variants.iter().zip(of_runs) {
            let mut variant = variant.clone();
            if programs.len() > 1 || named.is_some() {
                variant.name = format!("{}, {name}", variant.name);
            }
            variant.run.program.program = path.or(variant.run.program.program);
            all.push(variant);
        }
    }
    if programs.is_empty() {
        // A configuration may name its own program.
        ProgramArgs::default().programs_for_runs(&runs)?;
        return Ok(variants);
    }
    Ok(all)
}

/// Measures how many keys move to other nodes when the membership changes. Uses the first variant
/// that runs the `quorum` store; returns `None` if there is none.
fn measure_quorum_key_movement(variants: &[ComparedConfiguration]) -> Option<compare::KeyMovement> {
    let plan = |variant: &ComparedConfiguration| {
        variant.run.planner().ok()?.store.spec().quorums().cloned()
    };
    variants.iter().find_map(plan).and_then(|it| compare::measure_key_movement(it.nodes, it.n))
}

fn variants_from_args(args: &CompareArgs) -> Result<Vec<ComparedConfiguration>> {
    if !args.settings.is_empty() && args.settings != ["quorum"] {
        if args.n.is_some() || args.r.is_some() || args.w.is_some() {
            return Err(usage(
                "`--n`, `--r` and `--w` cannot be combined with explicit configurations",
                "put these options inside a configuration, such as `\"quorum --r 1 --w 3\"`",
            ));
        }
        let variant = |text: &String| {
            Ok(ComparedConfiguration { name: text.clone(), run: RunOptions::from_line(text)? })
        };
        return args.settings.iter().map(variant).collect();
    }
    let n = args.n.unwrap_or(3);
    let all = QuorumSizeRange(1, n);
    let (QuorumSizeRange(r_from, r_to), QuorumSizeRange(w_from, w_to)) =
        (args.r.unwrap_or(all), args.w.unwrap_or(all));
    for (name, largest) in [("R", r_to), ("W", w_to)] {
        if largest > n {
            let replicas = plural(n.into(), "replica");
            stdout::print_note(&format!("skipped {name} above {n}: each key has only {replicas}"));
        }
    }
    let (r_to, w_to) = (r_to.min(n), w_to.min(n));
    let mut variants = Vec::new();
    for (r, w) in (r_from..=r_to).flat_map(|r| (w_from..=w_to).map(move |w| (r, w))) {
        for versions in &args.versions {
            variants
                .extend(args.write_back.iter().map(|it| quorum_variant((n, r, w), *versions, *it)));
        }
    }
    if variants.is_empty() {
        return Err(usage(
            "there are no valid configurations to compare",
            "choose `--r` and `--w` between 1 and the number of replicas (`--n`)",
        ));
    }
    Ok(variants)
}

fn quorum_variant(
    (n, r, w): (u32, u32, u32),
    versions: VersionSchemeOption,
    write_back: OnOff,
) -> ComparedConfiguration {
    // Use the default of five nodes, or more if there are more replicas.
    let numbers = [("nodes", n.max(5)), ("n", n), ("r", r), ("w", w)];
    let mut run_args = vec!["quorum".to_owned()];
    run_args.extend(numbers.map(|(name, value)| format!("--{name}={value}")));
    let mut name = format!("N={n} R={r} W={w}");
    if versions != VersionSchemeOption::Quorum {
        let scheme = versions.to_possible_value().map(|it| it.get_name().to_owned());
        let scheme = scheme.unwrap_or_default();
        run_args.push(format!("--versions={scheme}"));
        name.push_str(&format!(" {scheme} versions"));
    }
    if write_back == OnOff::Off {
        run_args.push("--no-write-back".into());
        name.push_str(" no write-back");
    }
    ComparedConfiguration {
        name,
        run: RunOptions::parse(&run_args).expect("these are options of `run`"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_has_both_its_ends() {
        assert_eq!(
            (parse_range("2"), parse_range("1..3")),
            (Ok(QuorumSizeRange(2, 2)), Ok(QuorumSizeRange(1, 3)))
        );
        for wrong in ["", "0", "3..1", "a..b", "1..", "-1"] {
            assert!(parse_range(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn every_number_of_replicas_has_nodes_enough() {
        #[derive(clap::Parser)]
        struct CompareTestCli {
            #[command(flatten)]
            args: CompareArgs,
        }
        for n in ["1", "3", "7"] {
            let args = <CompareTestCli as clap::Parser>::try_parse_from(["compare", "--n", n])
                .unwrap()
                .args;
            for variant in variants_from_args(&args).unwrap() {
                assert!(variant.run.to_plan().is_ok(), "{variant:?}");
            }
        }
    }
}
