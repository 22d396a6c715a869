//! Reports on isolation levels: which levels a history satisfies, and a diagram of the transactions
//! that violate one.

mod draw;

use std::iter;

use maud::{Markup, html};
use serde::Serialize;
use squall_checker::transactions::{Isolation, Level, Levels, Order, Violation};

use super::page::{Exhibit, cells, sentence, table};
use super::witness::words::long;

/// The isolation section of `verdict.json`.
#[derive(Debug, Serialize)]
pub(super) struct Summary {
    #[serde(skip_serializing_if = "Option::is_none")]
    promised: Option<String>,
    /// Short names of the levels that the history satisfies.
    holds: Vec<String>,
    /// Short names of the violated levels.
    broken: Vec<String>,
    /// Short names of the levels that could not be decided.
    undecided: Vec<String>,
    violations: Vec<ViolationRow>,
}

#[derive(Debug, Serialize)]
struct ViolationRow {
    /// The weakest level that forbids the anomaly.
    level: String,
    anomaly: &'static str,
    transactions: Vec<TransactionRow>,
    because: Vec<String>,
    /// Number of other occurrences of the same anomaly.
    others: usize,
}

#[derive(Debug, Serialize)]
struct TransactionRow {
    text: String,
    process: u64,
    /// 1-based history lines of the invocation and the completion; 0 if there is no completion.
    lines: [u32; 2],
}

impl Summary {
    pub(super) fn of(levels: &Levels) -> Summary {
        let with = |answer: Option<bool>| {
            Level::all().filter(|level| levels.holds(*level) == answer).flat_map(names).collect()
        };
        Summary {
            promised: levels.promised.map(|level| level.to_string()),
            holds: with(Some(true)),
            broken: with(Some(false)),
            undecided: with(None),
            violations: levels.violations.iter().map(ViolationRow::of).collect(),
        }
    }
}

/// Returns the names of a level in `verdict.json`. Causal consistency has two.
fn names(level: Level) -> impl Iterator<Item = String> {
    let is_causal = (level.isolation, level.order) == (Isolation::Causal, Order::Session);
    iter::once(level.to_string()).chain(is_causal.then(|| "session-causal".to_owned()))
}

impl ViolationRow {
    fn of(violation: &Violation) -> ViolationRow {
        let row = |shown: &squall_checker::transactions::Shown| TransactionRow {
            text: shown.text.clone(),
            process: shown.transaction.process,
            lines: shown.transaction.lines,
        };
        ViolationRow {
            level: violation.level.to_string(),
            anomaly: violation.anomaly,
            transactions: violation.transactions.iter().map(row).collect(),
            because: violation.because.clone(),
            others: violation.others,
        }
    }
}

/// Builds the page section that explains the violation behind the verdict, if there is one.
pub(super) fn exhibit(levels: &Levels) -> Option<Exhibit> {
    let violation = levels.decisive()?;
    let title = format!("{} is violated: {}", violation.level.title(), violation.anomaly);
    Some(Exhibit {
        heading: title.clone(),
        why: violation.because.iter().map(|fact| sentence(fact)).collect(),
        drawing: draw::drawing(violation, title.clone()),
        title,
        signs: html! {
            p.note { "Each arrow points from a transaction to one that must be ordered after it. Its \
                 number refers to the list of reasons." }
        },
        evidence: transactions(violation),
    })
}

/// Renders the transactions of a violation, with their history line numbers.
fn transactions(violation: &Violation) -> Markup {
    let rows = (1..).zip(&violation.transactions).map(|(number, shown)| {
        let [begin, end] = shown.transaction.lines;
        let lines = if end == 0 { begin.to_string() } else { format!("{begin}, {end}") };
        let texts =
            [format!("T{number}"), long(&shown.text), shown.transaction.process.to_string(), lines];
        (cells(texts), false)
    });
    table(["", "operations", "process", "history lines"], rows)
}

/// Renders a table that shows whether each isolation level holds, under each ordering constraint.
pub(super) fn grid(levels: &Levels) -> Markup {
    let answer = |isolation: Isolation, order: Order| {
        let level = Level { isolation, order };
        let sign = match levels.holds(level) {
            Some(true) => "✓",
            Some(false) => "✕",
            None => "?",
        };
        let is_promised = levels.promised == Some(level);
        html! {
            (sign) " " @if is_promised { b { (level) ", required" } } @else { (level) }
        }
    };
    let isolations = Isolation::DISTINCT.into_iter().rev();
    let rows = isolations.map(|isolation| {
        let [free, session, real_time] = Order::ALL.map(|order| answer(isolation, order));
        ([html! { (isolation.title()) }, free, session, real_time], false)
    });
    html! {
        h3 { "Isolation levels of this history" }
        (table(["level", "any order", "with session order", "with real-time order"], rows))
    }
}
