//! Events for the assertions that drivers and nodes report, and for the exits of the commands in a
//! cluster file's `[driver]` table.
//!
//! They are the contents of some variants of [`HarnessEvent`](crate::mark::HarnessEvent).

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// How the source of an assertion begins if a copy of the command `run` reported it.
pub const DRIVER_SOURCE_PREFIX: &str = "driver ";

/// How the source of an assertion ends if a test command other than a driver reported it.
pub const TEST_SOURCE_SUFFIX: &str = " test";

/// How the ID of a service begins if the service is not a node.
pub const AUXILIARY_PREFIX: &str = "service-";

/// A command of the `[driver]` table, or a kind of test command. The drivers among the test
/// commands are [`DriverCommand::Run`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, strum::Display)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum DriverCommand {
    /// The workload, which runs during the faults.
    Run,
    /// Runs once after the recovery.
    Finally,
    /// Checks a history, and prints a verdict.
    Check,
    /// A test command that runs before all others.
    First,
    /// A test command that checks something beside the workload.
    Anytime,
    /// A test command that runs after the recovery, once the drivers were killed.
    Eventually,
}

/// The kind of an assertion, which decides when it fails.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, strum::Display,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum AssertionKind {
    /// The condition is true whenever it is evaluated.
    Always,
    /// The same, but the assertion need never be evaluated.
    AlwaysOrUnreachable,
    /// The condition is true in some run.
    Sometimes,
    /// Some run reaches the assertion.
    Reachable,
    /// No run reaches the assertion.
    Unreachable,
}

/// One declaration or evaluation of an assertion.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct AssertionReport {
    /// The program that reported it, such as `n1`, `driver 2` or `finally`.
    pub source: String,
    /// The text that identifies the assertion.
    pub message: String,
    /// The kind of the assertion, such as `always`.
    pub kind: AssertionKind,
    /// The value of the condition, or `None` for a declaration.
    pub condition: Option<bool>,
    /// The place in the source code.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub location: String,
    /// The values that the program attached to a failure.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub details: Value,
}

impl AssertionReport {
    /// Creates a report without a location or details.
    pub fn new(
        source: String,
        message: String,
        kind: AssertionKind,
        condition: Option<bool>,
    ) -> Self {
        let (location, details) = (String::new(), Value::Null);
        AssertionReport { source, message, kind, condition, location, details }
    }

    /// Returns whether this evaluation violates the assertion. SDKs differ in the condition that
    /// they report for reachability, so it is ignored there.
    pub fn is_failure(&self) -> bool {
        match self.kind {
            AssertionKind::Always | AssertionKind::AlwaysOrUnreachable => {
                self.condition == Some(false)
            }
            AssertionKind::Unreachable => self.condition.is_some(),
            AssertionKind::Sometimes | AssertionKind::Reachable => false,
        }
    }

    /// Returns whether a copy of the command `run` evaluated the assertion.
    pub fn is_evaluation_by_driver(&self) -> bool {
        self.condition.is_some() && self.source.starts_with(DRIVER_SOURCE_PREFIX)
    }

    /// Returns whether this is an evaluation that could have failed.
    pub fn is_check(&self) -> bool {
        self.condition.is_some()
            && matches!(self.kind, AssertionKind::Always | AssertionKind::AlwaysOrUnreachable)
    }

    /// Returns whether a driver, another test command or an auxiliary service reported the assertion.
    pub fn is_from_test(&self) -> bool {
        [DRIVER_SOURCE_PREFIX, AUXILIARY_PREFIX].iter().any(|it| self.source.starts_with(it))
            || self.source.ends_with(TEST_SOURCE_SUFFIX)
    }

    /// Returns whether this evaluation shows a driver at work. A false `sometimes` does not.
    pub fn shows_progress(&self) -> bool {
        self.is_evaluation_by_driver() && (self.is_check() || self.condition == Some(true))
    }
}

/// The end of one execution of a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DriverExit {
    /// The command's field in `[driver]`.
    pub command: DriverCommand,
    /// The name of the execution, such as `driver 2` or `finally`.
    pub source: String,
    /// The value of `$SEED`.
    pub seed: u64,
    /// Why the command ended.
    pub ending: DriverEnding,
    /// The exit code, or 128 plus the number of the signal.
    pub code: i32,
    /// The last lines of output. For `check`, they begin at its most severe verdict, if it has one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub output: Vec<String>,
    /// For `check`: the most severe verdict word that it printed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub said: Option<crate::verdict::Verdict>,
    /// The test command, as `TEMPLATE/NAME`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub test: Option<String>,
    /// The service in which the test command ran, or whose own process was the workload.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// Why the command failed. Earlier releases did not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub crash: Option<super::crashes::CrashIdentity>,
    /// A failure that `code` does not show.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hidden_failure: Option<HiddenFailure>,
}

/// A failure of a command that did not reach its exit code, and came before any SIGTERM from
/// Squall.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum HiddenFailure {
    /// The output has a failed assertion, for example of a thread.
    Assertion {
        /// When it was printed.
        at_ns: u64,
        /// The assertion's message and place.
        crash: super::crashes::CrashIdentity,
    },
    /// A stage of a pipeline failed, but the last stage succeeded.
    Stage {
        /// When the pipeline ended.
        at_ns: u64,
        /// The stage, as it is written in the command.
        stage: String,
        /// Its exit code.
        code: i32,
    },
}

/// Why a command ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DriverEnding {
    /// It exited by itself.
    Exited,
    /// Squall stopped it.
    Stopped,
    /// Squall stopped it at its time limit.
    TimedOut,
    /// A process other than Squall killed it, as the kernel does when memory runs out.
    Killed,
    /// Its program or one of its libraries could not be loaded.
    NotStarted,
    /// A copy of `run` failed before any fault, assertion or response from a node.
    FailedEarly,
}

impl DriverExit {
    /// Creates the record of an exit without output.
    pub fn new(
        command: DriverCommand,
        source: String,
        seed: u64,
        ending: DriverEnding,
        code: i32,
    ) -> Self {
        let (output, said, test, service) = Default::default();
        DriverExit {
            crash: None,
            hidden_failure: None,
            command,
            source,
            seed,
            ending,
            code,
            output,
            said,
            test,
            service,
        }
    }

    /// Returns whether the command exited by itself with 0, and printed no failed assertion.
    pub fn is_success(&self) -> bool {
        self.ending == DriverEnding::Exited && self.code == 0 && !self.has_failed_assertion()
    }

    /// Returns whether the output has a failed assertion that the exit code does not show.
    pub fn has_failed_assertion(&self) -> bool {
        matches!(self.hidden_failure, Some(HiddenFailure::Assertion { .. }))
    }
}
