//! Puts the damage of a history into words: a total for each kind, with its windows and its
//! counterexample.

use serde::Serialize;
use squall_checker::check::damage::{DamageKind, ViolationAccount};
use squall_checker::history::History;
use squall_checker::history::operation::Operation;
use squall_checker::linearizability::LinearizabilityWitness;

use super::fault::RunFaults;
use super::windows::{DamageWindow, WindowFinder};
use super::wording::list_nodes;
use crate::report::witness::short_text::format_duration;
use crate::support::console::formatting::{format_count, plural};

/// The damage that a history proves.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(in crate::report) struct HistoryDamage {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) unwritten_values: Option<DamageTotal>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) lost_writes: Option<DamageTotal>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) stale_reads: Option<DamageTotal>,
    #[serde(skip)]
    pub(super) lost_updates: Vec<DamageWindow>,
    /// Whether the history records its faults, so that each window has a cause.
    #[serde(skip)]
    pub(super) has_faults: bool,
}

/// All damage of one kind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(in crate::report) struct DamageTotal {
    #[serde(skip)]
    kind: DamageKind,
    count: u64,
    /// The acknowledged writes, or the reads, of all registers, sets and lists.
    of: u64,
    /// Whether there may be more, which the history cannot show or the budget left uncounted.
    at_least: bool,
    /// The longest time for which a returned value had been outdated.
    #[serde(skip_serializing_if = "Option::is_none")]
    max_age_ns: Option<u64>,
    /// The writes that the final reads lack, if that proves not all of them lost.
    #[serde(skip_serializing_if = "Option::is_none")]
    missing_from_final_reads: Option<u64>,
    /// The registers that lost their latest write.
    #[serde(skip_serializing_if = "Option::is_none")]
    keys: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    counterexample: Option<CounterexampleSummary>,
    pub(super) windows: Vec<DamageWindow>,
}

/// The counterexample of one kind of damage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
struct CounterexampleSummary {
    key: Option<String>,
    /// The value that was missed, or that nobody wrote.
    value: serde_json::Value,
    sentence: String,
    /// The lines on which its operations were invoked.
    lines: Vec<u64>,
    /// Its operations, unless it is the counterexample of the verdict.
    #[serde(skip)]
    further: Option<LinearizabilityWitness>,
}

impl HistoryDamage {
    pub(super) fn new(
        history: &History,
        faults: &RunFaults<'_>,
        account: &ViolationAccount<'_>,
    ) -> Self {
        let damage = &account.damage;
        let finder = WindowFinder::new(history, faults, damage);
        let n_lost = damage.lost().count() as u64;
        let total = |kind: DamageKind, count: usize, windows: Vec<DamageWindow>| {
            let is_loss = kind == DamageKind::LostWrite;
            let is_about_final_reads = is_loss || kind == DamageKind::StaleRead && n_lost == 0;
            let example = account.counterexamples.iter().find(|it| it.kind == kind);
            (count > 0).then(|| DamageTotal {
                kind,
                count: count as u64,
                of: if is_loss { damage.n_writes } else { damage.n_reads },
                at_least: damage.is_cut_short
                    || (is_loss && damage.may_hide_losses)
                    || (kind == DamageKind::StaleRead && damage.may_hide_stale_reads),
                max_age_ns: windows.iter().filter_map(|window| window.max_age_ns).max(),
                missing_from_final_reads: Some(damage.n_lacking)
                    .filter(|n| is_about_final_reads && *n > n_lost),
                keys: Some(damage.n_keys_without_value).filter(|n| is_loss && *n > 0),
                counterexample: example.map(|it| CounterexampleSummary {
                    key: it.witness.object_type_and_name().1.map(str::to_owned),
                    value: serde_json::from_str(&it.value)
                        .unwrap_or_else(|_| it.value.as_str().into()),
                    sentence: it.witness.sentence.clone(),
                    lines: it.witness.operations.iter().map(|row| row.invoke_line).collect(),
                    further: (!it.is_decisive).then(|| it.witness.clone()),
                }),
                windows,
            })
        };
        let lost = finder.find_losses();
        let stale = finder.find_stale_reads(&lost);
        HistoryDamage {
            unwritten_values: total(DamageKind::UnwrittenValue, damage.unwritten.len(), Vec::new()),
            lost_writes: total(DamageKind::LostWrite, n_lost as usize, lost),
            stale_reads: total(DamageKind::StaleRead, damage.stale.len(), stale),
            lost_updates: finder.find_windows(&damage.lost_updates, false, &[]),
            has_faults: faults.are_recorded,
        }
    }

    pub(in crate::report) fn is_empty(&self) -> bool {
        self.totals().next().is_none()
    }

    pub(in crate::report) fn has_lost_writes(&self) -> bool {
        self.lost_writes.is_some()
    }

    pub(in crate::report) fn has_stale_reads(&self) -> bool {
        self.stale_windows().any(DamageWindow::has_stale_read)
    }

    pub(super) fn lost_windows(&self) -> impl Iterator<Item = &DamageWindow> {
        self.lost_writes.iter().flat_map(|total| &total.windows)
    }

    pub(super) fn window_of_lost(&self, write: &Operation) -> Option<&DamageWindow> {
        self.lost_windows().find(|window| window.has(write))
    }

    pub(super) fn stale_windows(&self) -> impl Iterator<Item = &DamageWindow> {
        self.stale_reads.iter().flat_map(|total| &total.windows)
    }

    /// Returns the totals that reports show, the worst first. Outdated values that may all be losses
    /// add nothing to the proven ones.
    pub(super) fn totals(&self) -> impl Iterator<Item = &DamageTotal> {
        let is_news = |it: &&DamageTotal| {
            self.lost_writes.is_none() || self.has_stale_reads() || it.is_decisive()
        };
        self.unwritten_values
            .iter()
            .chain(&self.lost_writes)
            .chain(self.stale_reads.iter().filter(is_news))
    }

    /// Returns the total with which a report opens: that of the verdict's counterexample, or else
    /// the worst. Stale reads do not introduce the proof of another anomaly.
    pub(in crate::report) fn lead(&self) -> Option<&DamageTotal> {
        let decisive = self.totals().find(|it| it.is_decisive());
        let is_worse = |it: &&DamageTotal| it.kind != DamageKind::StaleRead;
        decisive.or(self.totals().find(is_worse))
    }

    /// Returns the totals other than the [lead](HistoryDamage::lead).
    pub(in crate::report) fn others(&self) -> impl Iterator<Item = &DamageTotal> {
        self.totals().filter(|it| self.lead().is_none_or(|lead| lead.kind != it.kind))
    }

    pub(in crate::report) fn windows(&self) -> impl Iterator<Item = &DamageWindow> {
        self.totals().flat_map(|total| &total.windows)
    }

    /// Returns the counterexamples other than that of the verdict.
    pub(in crate::report) fn further_witnesses(
        &self,
    ) -> impl Iterator<Item = &LinearizabilityWitness> {
        self.totals().filter_map(DamageTotal::further_witness)
    }

    /// Returns the kind, the count, the time, the nodes, the age and the cause of each window.
    pub(in crate::report) fn window_rows(&self) -> Vec<[String; 6]> {
        let row = |total: &DamageTotal, window: &DamageWindow| {
            [
                total.noun().to_owned(),
                format_count(window.count),
                window.when.clone(),
                list_nodes(&window.nodes.iter().map(String::as_str).collect()),
                window.max_age_ns.map(format_duration).unwrap_or_default(),
                if self.has_faults { window.cause.describe() } else { String::new() },
            ]
        };
        self.totals().flat_map(|total| total.windows.iter().map(move |it| row(total, it))).collect()
    }

    /// Describes the `windows_max` largest windows of `total`, and its counterexample unless the
    /// verdict has it.
    pub(in crate::report) fn details(
        &self,
        total: &DamageTotal,
        windows_max: usize,
    ) -> Vec<String> {
        let mut largest: Vec<&DamageWindow> = total.windows.iter().collect();
        // Usual staleness has the most reads, and must not crowd out what is worse.
        largest.sort_by_key(|it| {
            std::cmp::Reverse((
                self.has_faults && it.cause.precedes_faults(),
                it.max_age_ns.is_some() && it.max_age_ns == total.max_age_ns,
                it.count,
            ))
        });
        let rest = largest.split_off(windows_max.min(largest.len()));
        largest.sort_by_key(|window| window.from_ns);
        let describe = |window: &&DamageWindow| {
            let verb = if window.undecided.is_none() { "acknowledged" } else { "served" };
            let nodes = list_nodes(&window.nodes.iter().map(String::as_str).collect());
            let by = if nodes.is_empty() { nodes } else { format!(" by {nodes}") };
            let age = window.max_age_ns.filter(|_| total.windows.len() > 1);
            let age =
                age.map(|ns| format!(", up to {} old", format_duration(ns))).unwrap_or_default();
            let why = if self.has_faults {
                format!("; {}", window.cause.describe())
            } else {
                String::new()
            };
            format!("{} {verb}{by} {}{age}{why}", format_count(window.count), window.when)
        };
        let more = (!rest.is_empty()).then(|| {
            let count = format_count(rest.iter().map(|window| window.count).sum());
            format!("{count} in {}", plural(rest.len() as u64, "other window"))
        });
        let example = total
            .further_witness()
            .map(|it| format!("for example, in {}, {}", it.key_name(), it.sentence));
        largest.iter().map(describe).chain(more).chain(example).collect()
    }
}

impl DamageTotal {
    /// Returns whether the counterexample of the verdict shows this damage.
    pub(in crate::report) fn is_decisive(&self) -> bool {
        self.counterexample.as_ref().is_some_and(|it| it.further.is_none())
    }

    pub(in crate::report) fn further_witness(&self) -> Option<&LinearizabilityWitness> {
        self.counterexample.as_ref()?.further.as_ref()
    }

    /// Describes the damage in a few words, such as `14 acknowledged writes lost`.
    pub(in crate::report) fn headline(&self) -> String {
        let least = if self.at_least { "at least " } else { "" };
        let (noun, what) = match self.kind {
            DamageKind::UnwrittenValue => {
                ("read", " returned a value that no write had stored there")
            }
            DamageKind::LostWrite => ("acknowledged write", " lost"),
            _ if self.windows.iter().any(DamageWindow::has_stale_read) => ("stale read", ""),
            _ => ("outdated read", ", perhaps of lost writes"),
        };
        format!("{least}{}{what}", plural(self.count, noun))
    }

    /// Returns what to call this damage, such as `stale reads`.
    pub(super) fn noun(&self) -> &'static str {
        match self.kind {
            DamageKind::LostWrite => "lost writes",
            _ if self.windows.iter().any(DamageWindow::has_stale_read) => "stale reads",
            _ => "outdated reads",
        }
    }

    pub(in crate::report) fn describe(&self) -> String {
        match self.windows.len() {
            ..=1 => self.describe_extent(),
            count => self.describe_with(&format!(", in {count} windows")),
        }
    }

    /// Like [`DamageTotal::describe`], without the number of windows.
    pub(in crate::report) fn describe_extent(&self) -> String {
        self.describe_with("")
    }

    fn describe_with(&self, windows: &str) -> String {
        let least = if self.at_least { "at least " } else { "" };
        let was = if self.count == 1 { "was" } else { "were" };
        let share = |noun: &str| {
            format!("{least}{} of {}", format_count(self.count), plural(self.of, noun))
        };
        let age = self
            .max_age_ns
            .map(|ns| format!(", by up to {}", format_duration(ns)))
            .unwrap_or_default();
        let keys = self.keys.filter(|n| *n < self.count).map(|n| {
            format!(
                "; {} lost {} latest write",
                plural(n, "key"),
                if n == 1 { "its" } else { "their" }
            )
        });
        let missing = self
            .missing_from_final_reads
            .map(|n| format!("; the last reads lack {}", plural(n, "write")));
        let (keys, missing) = (keys.unwrap_or_default(), missing.unwrap_or_default());
        match self.kind {
            DamageKind::UnwrittenValue => {
                format!("{} returned a value that no write had stored there", share("read"))
            }
            DamageKind::LostWrite => {
                format!("{} {was} lost{windows}{keys}{missing}", share("acknowledged write"))
            }
            _ if self.windows.iter().any(DamageWindow::has_stale_read) => {
                format!("{} {was} stale{age}{windows}{missing}", share("read"))
            }
            _ => format!(
                "{} {was} outdated{age}{windows}; the missed writes may be lost",
                share("read")
            ),
        }
    }
}
