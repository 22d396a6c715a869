//! Reports on isolation levels: which levels a history satisfies, and a diagram of the transactions
//! that violate one.

mod draw;

use std::iter;

use maud::{Html, html};
use serde::Serialize;
use squall_checker::transactions::{
    Isolation, IsolationLevel, IsolationReport, IsolationViolation, OrderConstraint, SqlLevelTally,
};

use super::page::{ViolationFigure, html_table, text_cells, to_sentence};

/// The isolation section of `verdict.json`.
#[derive(Debug, Serialize)]
pub(super) struct IsolationSummary {
    #[serde(skip_serializing_if = "Option::is_none")]
    promised: Option<String>,
    /// Short names of the levels that the history satisfies.
    holds: Vec<String>,
    /// Short names of the violated levels.
    broken: Vec<String>,
    /// Short names of the levels that could not be decided.
    undecided: Vec<String>,
    violations: Vec<ViolationJson>,
    /// For SQL transactions, how many groups of rows violate each level.
    #[serde(skip_serializing_if = "Option::is_none")]
    groups: Option<Vec<SqlLevelTally>>,
}

#[derive(Debug, Serialize)]
struct ViolationJson {
    /// The weakest level that forbids the anomaly.
    level: String,
    anomaly: &'static str,
    transactions: Vec<TransactionJson>,
    because: Vec<String>,
    /// Number of other occurrences of the same anomaly.
    others: usize,
}

#[derive(Debug, Serialize)]
struct TransactionJson {
    text: String,
    process: u64,
    /// 1-based history lines of the invocation and the completion; 0 if there is no completion.
    lines: [u32; 2],
}

impl IsolationSummary {
    pub(super) fn from_levels(levels: &IsolationReport) -> IsolationSummary {
        let statement_levels = OrderConstraint::ALL
            .map(|order| IsolationLevel { isolation: Isolation::StatementSnapshot, order });
        let names_where = |holds: Option<bool>| {
            IsolationLevel::all()
                .chain(levels.sql_tallies().map(|_| statement_levels).into_iter().flatten())
                .filter(|level| levels.is_confirmed(*level) == holds)
                .flat_map(level_names)
                .collect()
        };
        IsolationSummary {
            promised: levels.promised.map(|level| level.to_string()),
            holds: names_where(Some(true)),
            broken: names_where(Some(false)),
            undecided: names_where(None),
            violations: levels.violations.iter().map(ViolationJson::from_violation).collect(),
            groups: levels.sql_tallies().map(<[_]>::to_vec),
        }
    }
}

/// Returns the names under which `verdict.json` lists an isolation level. Each level has one,
/// except that causal consistency is also listed as `session-causal`.
fn level_names(level: IsolationLevel) -> impl Iterator<Item = String> {
    let is_causal = (level.isolation, level.order) == (Isolation::Causal, OrderConstraint::Session);
    iter::once(level.to_string()).chain(is_causal.then(|| "session-causal".to_owned()))
}

impl ViolationJson {
    fn from_violation(violation: &IsolationViolation) -> ViolationJson {
        let row = |shown: &squall_checker::transactions::WitnessTransaction| TransactionJson {
            text: shown.text.clone(),
            process: shown.transaction.process,
            lines: shown.transaction.lines,
        };
        ViolationJson {
            level: violation.level.to_string(),
            anomaly: violation.anomaly,
            transactions: violation.transactions.iter().map(row).collect(),
            because: violation.because.clone(),
            others: violation.others,
        }
    }
}

/// Builds the page section that explains the violation behind the verdict, if there is one.
pub(super) fn build_violation_section(report: &IsolationReport) -> Option<ViolationFigure> {
    let violation = report.primary_violation()?;
    let title = format!("{} is violated: {}", violation.level.title(), violation.anomaly);
    Some(ViolationFigure {
        heading: title.clone(),
        explanation: Vec::new(),
        drawing: draw::draw_violation(violation, title.clone()),
        title,
        legend: html! {
            p.note.push { "Scroll sideways to see the whole diagram." }
            @if violation.is_sql() {
                p.note {
                    "A row is (k, v, trail), and each write appends its number to the trail. \
                     Statements and rows that play no part are left out."
                }
            }
            @if !violation.arrows.is_empty() {
                p.note {
                    "Each arrow points from a transaction to one that must be ordered after it. \
                     Its number is that of its reason:"
                }
            }
            ol.why { @for reason in &violation.because { li { (to_sentence(reason)) } } }
        },
        evidence: transaction_table(violation),
    })
}

/// Renders the transactions of a violation, with their history line numbers.
fn transaction_table(violation: &IsolationViolation) -> Html {
    let rows = (1..).zip(&violation.transactions).map(|(number, shown)| {
        let [begin, end] = shown.transaction.lines;
        let lines = if end == 0 { begin.to_string() } else { format!("{begin}, {end}") };
        let texts = [
            format!("T{number}"),
            String::new(),
            violation.process_name(shown.transaction.process),
            lines,
        ];
        let mut cells = text_cells(texts);
        cells[1] = html! {
            @for (index, line) in draw::text_lines(violation, shown).iter().enumerate() {
                @if index > 0 { br; }
                (line)
            }
        };
        (cells, false)
    });
    html_table(["", "operations", "process", "history lines"], rows)
}

/// Renders a table that shows whether each isolation level holds, under each ordering constraint.
pub(super) fn levels_table(levels: &IsolationReport) -> Html {
    let cell = |isolation: Isolation, order: OrderConstraint| {
        let level = IsolationLevel { isolation, order };
        let sign = match levels.is_confirmed(level) {
            Some(true) => "✓",
            Some(false) => "✕",
            None => "?",
        };
        let is_required = levels.promised == Some(level);
        html! {
            (sign) " " @if is_required { b { (level) ", required" } } @else { (level) }
        }
    };
    let isolations = levels.isolations().iter().copied().rev();
    let rows = isolations.map(|isolation| {
        let [free, session, real_time] = OrderConstraint::ALL.map(|order| cell(isolation, order));
        ([html! { (isolation.title()) }, free, session, real_time], false)
    });
    html! {
        h3 { "Isolation levels of this history" }
        (html_table(["level", "any order", "with session order", "with real-time order"], rows))
    }
}
