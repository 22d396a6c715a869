//! The client self-test of `squall doctor FILE`. It checks that a cluster file's client reports
//! outcomes truthfully, which every verdict depends on.
//!
//! A step reports an error only if an effect proves it: a write reported as failed is in the store,
//! or a request was resent after its response was lost. Anything else is only a note, because
//! correct clients follow redirects and some stores persist nothing.

mod claims;
mod custom_faults;
mod failover;
mod latency;
mod operations;
mod relay;
mod restarts;
mod routing;
mod steps;
mod times;
mod write_errors;

use std::fmt;

use serde::{Deserialize, Serialize};
use squall_workloads::ClientOutcome;

pub(crate) use self::steps::run_self_test;
use crate::stores::client::raw_exchange::describe_value;

/// One step of the client self-test and its outcome.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SelfTestStep {
    /// Description of the client behaviour that this step checks.
    pub(crate) tried: String,
    pub(crate) result: SelfTestOutcome,
}

/// The outcome of one step of the client self-test.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum SelfTestOutcome {
    /// The client behaved correctly in this step.
    Fine,
    /// The property is provably violated. The message says what happened and how to fix it.
    Wrong(String),
    /// The step did not fail, but has advice for the user, for example about behaviour that may be
    /// intentional.
    Note(String),
    /// The step could not be carried out, for the given reason.
    NotExamined(String),
    /// The situation that the step checks never arose, and the string says why. This is not a
    /// failure: with a correct store it may never arise.
    NotObserved(String),
}

fn describe_outcome(outcome: &ClientOutcome) -> String {
    match outcome {
        ClientOutcome::Ok(value) => describe_value(value),
        ClientOutcome::Failed(error) | ClientOutcome::Unknown(error) => error.to_string(),
    }
}

/// Formats the advice to add `line` to the cluster file.
fn format_proposal(purpose: &str, line: &str) -> String {
    let lines = if line.contains('\n') { "these lines" } else { "this line" };
    format!("add {lines} above the first `[table]`, {purpose}:\n               {line}")
}

impl SelfTestStep {
    /// Returns whether the step could not be carried out.
    pub(crate) fn could_not_run(&self) -> bool {
        matches!(self.result, SelfTestOutcome::NotExamined(_))
    }

    /// Returns whether the situation that the step checks never arose. This is not a failure: with
    /// a correct store it may never arise.
    pub(crate) fn had_nothing_to_check(&self) -> bool {
        matches!(self.result, SelfTestOutcome::NotObserved(_))
    }

    pub(crate) fn has_failed(&self) -> bool {
        matches!(self.result, SelfTestOutcome::Wrong(_))
    }
}

impl fmt::Display for SelfTestStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (label, message) = match &self.result {
            SelfTestOutcome::Fine => ("ok", None),
            SelfTestOutcome::Wrong(message) => ("WRONG", Some(message)),
            SelfTestOutcome::Note(message) => ("note", Some(message)),
            SelfTestOutcome::NotExamined(message) => ("not tested", Some(message)),
            SelfTestOutcome::NotObserved(message) => ("not observed", Some(message)),
        };
        // Beside "note", the property alone would read as a fact.
        let question =
            if matches!(self.result, SelfTestOutcome::Note(_)) { "checked whether " } else { "" };
        write!(f, "{label:<13}{question}{}", self.tried)?;
        message.map_or(Ok(()), |message| write!(f, "\n             {message}"))
    }
}
