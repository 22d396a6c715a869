//! Defines the command-line options of the checker: the model and the budget.
//!
//! The limits on memory and configurations are counted inside the search, so they give the same
//! result on every machine. The checker has no clock; it polls a deadline that is implemented here.

use std::ffi::OsStr;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::Result;
use clap::builder::{
    NonEmptyStringValueParser, PossibleValue, PossibleValuesParser, TypedValueParser,
};
use squall_checker::check::CheckOptions;
use squall_checker::linearizability::{Budget, Options};
use squall_checker::model::{ModelChoice, RegisterGuarantees};
use squall_checker::note::Note;
use squall_checker::transactions::IsolationLevel;

use crate::support::exit::usage;
use crate::support::parse::duration::{format_time_ms, parse_time_ms};

/// Options that control how a history is checked.
#[derive(Debug, Clone, Default, clap::Args)]
pub(crate) struct CheckerArgs {
    /// Data type that the history is checked against [default: inferred from the operation names]
    #[arg(long, value_name = "MODEL", value_parser = ModelNameParser)]
    pub(crate) model: Option<ModelChoice>,

    /// Shell command that starts a custom model: a program that tells the checker the initial state
    /// and the possible states after each operation. The end of `squall check --help` describes its
    /// JSON protocol
    #[
        arg(
            long, value_name = "COMMAND", value_parser = NonEmptyStringValueParser::new(),
            conflicts_with_all = ["model", "level", "init", "values", "proof", "verify"]
        )
    ]
    pub(crate) model_program: Option<String>,

    /// Time to wait for each response from the model program [default: 10s]
    #[arg(long, value_name = "TIME", requires = "model_program", value_parser = parse_time_ms)]
    model_timeout: Option<u64>,

    /// Isolation level that the transactions (or plain reads and writes) must satisfy: ser
    /// (serializable), si (snapshot-isolation), rr (repeatable-read), prefix, causal, ra
    /// (read-atomic), rc (monotonic-read-committed), pl-2 (read-committed), pl-1
    /// (read-uncommitted) or, for SQL histories, statement (statement-level snapshots).
    /// Prefix a level with `session-` to also require each client's order, or
    /// with `strong-` to require real-time order. Registers may instead have one or more of
    /// regular, durable, read-your-writes and monotonic-reads, separated by commas [default: the
    /// guarantee in the history's header]
    #[arg(long = "promises", alias = "level", value_name = "GUARANTEE", value_parser = parse_guarantee)]
    level: Option<CheckedGuarantee>,

    /// Time limit, memory limit, or both, for the checker. Keys that are undecided when a limit is
    /// reached get the verdict unknown
    #[
        arg(
            long, value_name = "TIME,SIZE", default_value = BudgetArg::DEFAULT_TEXT,
            value_parser = BudgetArg::parse
        )
    ]
    budget: BudgetArg,
}

/// The value of `--promises`.
#[derive(Debug, Clone, Copy)]
enum CheckedGuarantee {
    Isolation(IsolationLevel),
    Register(RegisterGuarantees),
}

fn parse_guarantee(text: &str) -> Result<CheckedGuarantee, String> {
    if let Some(guarantees) = RegisterGuarantees::from_name(text) {
        return Ok(CheckedGuarantee::Register(guarantees));
    }
    text.parse().map(CheckedGuarantee::Isolation).map_err(|why| {
        let words: Vec<&str> =
            RegisterGuarantees::singles().map(RegisterGuarantees::name).collect();
        format!("{why}; registers may also have {}", words.join(", "))
    })
}

/// Parses the model name given to `--model`, and lists the names in the help. The 300 aliases are
/// left out of that list, because building it would add a tenth to the run time of a small check.
#[derive(Clone)]
struct ModelNameParser;

impl TypedValueParser for ModelNameParser {
    type Value = ModelChoice;

    fn parse_ref(
        &self,
        command: &clap::Command,
        arg: Option<&clap::Arg>,
        value_text: &OsStr,
    ) -> Result<ModelChoice, clap::Error> {
        if let Some(model) = value_text.to_str().and_then(ModelChoice::from_name) {
            return Ok(model);
        }
        let names = PossibleValuesParser::new(self.possible_values().into_iter().flatten());
        let listing_parser =
            names.map(|name| ModelChoice::from_name(&name).expect("only models are listed"));
        listing_parser.parse_ref(command, arg, value_text)
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        let value =
            |model: ModelChoice| PossibleValue::new(model.name()).help(model.describe_operations());
        Some(Box::new(ModelChoice::ALL.into_iter().map(value)))
    }
}

impl CheckerArgs {
    /// Returns the isolation level that `--promises` names.
    pub(crate) fn level(&self) -> Option<IsolationLevel> {
        match self.level? {
            CheckedGuarantee::Isolation(level) => Some(level),
            CheckedGuarantee::Register(_) => None,
        }
    }

    /// Returns the model that `--model` or `--promises` selects.
    pub(crate) fn checked_model(&self) -> Option<ModelChoice> {
        match self.level {
            Some(CheckedGuarantee::Register(it)) => Some(ModelChoice::WeakRegister(it)),
            _ => self.model,
        }
    }

    /// Starts the time budget of a check and returns its deadline.
    pub(crate) fn start_timer(&self) -> CheckDeadline {
        CheckDeadline {
            time_ms: self.budget.time_ms,
            started: Instant::now(),
            fired: AtomicBool::new(false),
        }
    }

    /// Returns the time limit for one response from the model program.
    pub(crate) fn model_timeout(&self) -> Duration {
        self.model_timeout.map_or(Duration::from_secs(10), Duration::from_millis)
    }

    /// Returns a usage error if `--promises` is combined with a `--model` that has no isolation
    /// levels.
    ///
    /// Two kinds of model may be combined with `--promises`. Counter models only define what an
    /// increment returns. For register and key-value models, `--promises` replaces the default
    /// guarantee.
    pub(crate) fn reject_conflicting_level(&self) -> Result<()> {
        match self.model {
            None => Ok(()),
            Some(ModelChoice::Counter | ModelChoice::PlainCounter) if self.level().is_some() => {
                Ok(())
            }
            Some(model)
                if self.level.is_none() || model.is_register() || model == ModelChoice::Kv =>
            {
                Ok(())
            }
            Some(model) => Err(usage(
                format!("`--promises` cannot be used with `--model {}`", model.name()),
                "remove one of the two options",
            )),
        }
    }

    /// Returns the options for the checker, which polls `should_stop` to learn when to give up.
    pub(crate) fn to_check_options<'a>(
        &self,
        should_stop: &'a (dyn Fn() -> bool + Sync),
    ) -> CheckOptions<'a> {
        CheckOptions {
            model: self.checked_model(),
            options: Options {
                budget: Budget { bytes: self.budget.bytes, ..Budget::default() },
                threads: thread_count(),
                stop: Some(should_stop),
            },
        }
    }
}

/// Returns the number of threads for parsing and checking. Cached, as the query reads a dozen
/// files.
pub(crate) fn thread_count() -> usize {
    static THREADS: LazyLock<usize> =
        LazyLock::new(|| std::thread::available_parallelism().map_or(1, usize::from));
    *THREADS
}

/// The time limit of one check.
pub(crate) struct CheckDeadline {
    time_ms: u64,
    started: Instant,
    fired: AtomicBool,
}

impl CheckDeadline {
    /// Returns whether the deadline has passed. The first `true` is remembered, so that the checks
    /// of all keys stop together.
    pub(crate) fn has_passed(&self) -> bool {
        if self.fired.load(Ordering::Relaxed) {
            return true;
        }
        let passed = self.started.elapsed() >= Duration::from_millis(self.time_ms);
        if passed {
            self.fired.store(true, Ordering::Relaxed);
        }
        passed
    }

    /// Returns a note for the report if the deadline cut the check short.
    pub(crate) fn timeout_note(&self) -> Option<Note> {
        if !self.fired.load(Ordering::Relaxed) {
            return None;
        }
        Some(Note::BudgetReached(format_time_ms(self.time_ms)))
    }

    /// Returns the time since the check started.
    pub(crate) fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }
}

/// The time and memory limits given by `--budget`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct BudgetArg {
    time_ms: u64,
    bytes: u64,
}

impl Default for BudgetArg {
    fn default() -> BudgetArg {
        // A stuck CI job should fail within minutes, and a CI machine has twice this much memory.
        BudgetArg { time_ms: 120_000, bytes: 2 << 30 }
    }
}

impl BudgetArg {
    /// The default budget, as it would be written on the command line.
    const DEFAULT_TEXT: &'static str = "2m,2GiB";

    /// Parses `60s`, `2GiB`, `60s,2GiB` or `2GiB,60s`. An omitted limit keeps its default.
    fn parse(text: &str) -> Result<BudgetArg, String> {
        let (mut time_ms, mut bytes) = (None, None);
        for part in text.split(',').map(str::trim) {
            let twice = || {
                format!(
                    "`{part}` sets the same limit a second time; specify a time, a size, or one \
                     of each, such as 60s,2GiB"
                )
            };
            match parse_byte_size(part) {
                Some(size) => {
                    if bytes.replace(size?).is_some() {
                        return Err(twice());
                    }
                }
                None => {
                    let time = parse_time_ms(part).map_err(|error| {
                        format!("`{part}` is neither a time nor a size such as 2GiB: {error}")
                    })?;
                    if time_ms.replace(time).is_some() {
                        return Err(twice());
                    }
                }
            }
        }
        let default = BudgetArg::default();
        Ok(BudgetArg {
            time_ms: time_ms.unwrap_or(default.time_ms),
            bytes: bytes.unwrap_or(default.bytes),
        })
    }
}

/// Parses a size such as `2GiB`. Returns `None` if `text` does not end in a size unit.
pub(crate) fn parse_byte_size(text: &str) -> Option<Result<u64, String>> {
    text.strip_suffix('B')?;
    let bytes = text.parse::<bytesize::ByteSize>().ok().map(|size| size.as_u64());
    let wrong = || {
        format!(
            "`{text}` is not a size between 1KiB and 1024GiB; use a number and a unit, such \
             as 512MiB, 2GiB or 2GB"
        )
    };
    Some(bytes.filter(|bytes| (1 << 10..=1 << 40).contains(bytes)).ok_or_else(wrong))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_budget_has_a_time_and_a_size_in_any_order() {
        let limits = |time_ms, bytes| Ok(BudgetArg { time_ms, bytes });
        assert_eq!(BudgetArg::parse("60s,2GiB"), limits(60_000, 2 << 30));
        assert_eq!(BudgetArg::parse("512MiB, 2m"), limits(120_000, 512 << 20));
        assert_eq!(BudgetArg::parse("500ms"), limits(500, 2 << 30));
        assert_eq!(BudgetArg::parse("64kB"), limits(120_000, 64_000));
        for (unit, factor) in [
            ("KiB", 1 << 10),
            ("MiB", 1 << 20),
            ("GiB", 1 << 30),
            ("kB", 1_000),
            ("MB", 1_000_000),
            ("GB", 1_000_000_000),
        ] {
            assert_eq!(BudgetArg::parse(&format!("3{unit}")), limits(120_000, 3 * factor));
        }
        assert_eq!(BudgetArg::parse(BudgetArg::DEFAULT_TEXT), Ok(BudgetArg::default()));
    }

    #[test]
    fn an_invalid_budget_explains_the_error() {
        for (text, word) in [
            ("", "is neither a time nor a size"),
            ("2GiB,1GiB", "sets the same limit a second time"),
            ("1s,2s", "sets the same limit a second time"),
            ("2TB", "is not a size"),
            ("GiB", "is not a size"),
            ("-1GiB", "is not a size"),
            ("0B", "is not a size"),
            ("99999999999999999999GiB", "is not a size"),
            ("1s,2GiB,", "is neither a time nor a size"),
        ] {
            let error = BudgetArg::parse(text).unwrap_err();
            assert!(error.contains(word), "{text}: {error}");
        }
    }
}
