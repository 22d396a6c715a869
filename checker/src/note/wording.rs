//! Puts each note into words.

use std::fmt;

use super::Note;
use crate::seconds::seconds;

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Note::Excused { observation, excuse } => {
                write!(f, "{observation}; this is no violation, as {excuse}")
            }
            Note::ClockBypassed(sentence)
            | Note::AssertionCoverage(sentence)
            | Note::FeedCoverage(sentence)
            | Note::TraceCoverage(sentence)
            | Note::Import(sentence)
            | Note::OtherReading(sentence)
            | Note::ClientDiscovery(sentence)
            | Note::KeysDropped(sentence)
            | Note::LostTemporaryFiles(sentence)
            | Note::Layout(sentence) => f.write_str(sentence),
            Note::ModelForEachKey(models) => {
                let names = Vec::from_iter(models.iter().map(|it| it.name()));
                write!(
                    f,
                    "no one model fits all keys, so each was checked as one of: {}",
                    names.join(", ")
                )
            }
            Note::GuessesLeftOut { n_operations, example } => write!(
                f,
                "the counts leave out {n_operations} of the successful operations, because Squall \
                 only guesses what responses such as `{example}` mean"
            ),
            Note::Gap(gap) => write!(f, "{}; {}", gap.message, gap.remedy),
            Note::FaultsNotTested { kinds, reason } => {
                write!(f, "faults not tested: {}: {reason}", kinds.join(", "))
            }
            Note::SkippedWorkload { workload, reason } => write!(
                f,
                "the workload {workload} was skipped because the store did not serve it: {reason}"
            ),
            Note::SkippedWorkloads(names) => {
                write!(f, "not tested, as the store did not serve them: {}", names.join(", "))
            }
            Note::UnobservedKeys { n_unobserved, n_used } => write!(
                f,
                "{n_unobserved} of {n_used} keys were never observed: no operation on them \
                 returned a result that can be checked"
            ),
            Note::UnservedFault { name, line } => write!(
                f,
                "no operation succeeded during the fault `{name}` (line {line}), so the history \
                 does not show how the store behaves under that fault"
            ),
            Note::NoRealTime => f.write_str(
                "real-time order was not checked, because the history lacks invocation or \
                 completion times",
            ),
            Note::SimultaneousRows(count) => write!(
                f,
                "{count} operations have one and the same time, which shows no real-time order \
                 among them"
            ),

            Note::TracesMissing => {
                f.write_str("the trace rules were not checked, because the node traces are missing")
            }
            Note::TracesUnsettled => f.write_str(
                "the history has no end marker, so nodes may still have been writing their traces; \
                 rules about missing events were not checked",
            ),
            Note::CheckInterrupted => f.write_str(
                "the check was interrupted; keys that were still undecided are reported as unknown",
            ),
            Note::BudgetReached(budget) => write!(
                f,
                "the checker reached its time budget of {budget} before it finished; raise the \
                 limit with `--budget TIME`, or use a faster machine"
            ),
            Note::ClientCrashes(times) => {
                write!(f, "the client program crashed {times}; its output is in clients.log")
            }
            Note::CutLine { line, bytes, is_only_line } => {
                let which = if *is_only_line { "the only line" } else { "the last line" };
                write!(f, "line {line} ({which}) is truncated after {bytes} bytes and was ignored")
            }
            Note::UnmatchedCompletions(count) => {
                let lines = if *count == 1 { "line that reports" } else { "lines that report" };
                write!(
                    f,
                    "ignored {count} {lines} `ok` or `fail` but cannot be matched to an \
                     invocation, because `process` is a name instead of a client number"
                )
            }
            Note::ClientOrderKept => {
                f.write_str("at equal times, a client's operations were kept in their own order")
            }
            Note::ResultsAsElements => f.write_str(
                "the value returned by each add or enqueue was treated as the added element, \
                 because later reads or dequeues returned those values",
            ),
            Note::InferredInitialValue(flag) => write!(
                f,
                "checked with `{flag}`, because a read returned this initial value before any \
                 write of the value was invoked; the history is also invalid without the flag"
            ),
            Note::IndeterminateErrors(errors) => write!(
                f,
                "errors such as `{}` were treated as unknown outcomes, so the checker may assume \
                 that those operations never took effect; if an error means a definite failure, \
                 pass `--fields fail=ERROR`",
                errors.join("`, `")
            ),
            Note::FailedOperationHasEffect(line) => write!(
                f,
                "the model lets a failed operation change the state; one example is the operation \
                 on line {line}"
            ),
            Note::StoppedAtViolation(when) => write!(
                f,
                "the run stopped at the first violation, which the online checker detected {when}"
            ),
            Note::StoppedOnGuess => {
                f.write_str("the run stopped early, because the online checker trusts every guess")
            }
            Note::UntoleratedFaults(kinds) => {
                write!(
                    f,
                    "the system does not claim to tolerate these faults: {}",
                    kinds.join(", ")
                )
            }
            Note::SlowHeal { fault, took_ns } => write!(
                f,
                "healing {fault} took {}, so the run lasted longer than planned",
                seconds(*took_ns)
            ),
            Note::UnmovedDeadline { node, call } => write!(
                f,
                "clock faults do not shift the wall-clock deadlines of {call}, which {node} uses; \
                 such waits can last too long, so if the node stalls, the cause could be Squall \
                 rather than the store"
            ),
            Note::OutsideWrite { node, path } => write!(
                f,
                "{node} opened {path} for writing, which all nodes and runs share without the \
                 sandbox, and which Squall never erases"
            ),
            Note::OnlyListingsAreWrong => f.write_str(
                "only the listings are wrong: without them, the history has no violation",
            ),
            Note::StrictDiskRules => f.write_str(
                "this violation was found with `--disk-rules posix-strict` and may need those \
                 rules: they lose a new or renamed file whose directory was not synced, and data \
                 that was not synced before a rename, which ext4 usually keeps",
            ),
        }
    }
}
