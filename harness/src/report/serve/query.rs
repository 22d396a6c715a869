//! Parses and builds the query string of the run list: search text, filters, sort order and page.

use std::cmp::Ordering;

use chrono::{DateTime, Utc};
use serde::Serialize;
use squall_checker::sorting::LightSort as _;
use squall_checker::verdict::Verdict;

use super::jobs::kind_label;
use super::runs::RunIndexEntry;

pub(super) const ROWS_PER_PAGE: usize = 200;

/// The column by which the run list is sorted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum SortColumn {
    /// By start time, newest first. A run's name begins with its start time.
    #[default]
    Newest,
    Verdict,
    Sentence,
    System,
    Workload,
    Faults,
    Operations,
    Seed,
}

impl SortColumn {
    /// All columns with their titles, in display order.
    pub(super) const ALL: [(&'static str, SortColumn); 8] = [
        ("run", SortColumn::Newest),
        ("verdict", SortColumn::Verdict),
        ("why", SortColumn::Sentence),
        ("system", SortColumn::System),
        ("workload", SortColumn::Workload),
        ("faults", SortColumn::Faults),
        ("operations", SortColumn::Operations),
        ("seed", SortColumn::Seed),
    ];

    fn from_name(name: &str) -> Option<SortColumn> {
        SortColumn::ALL.iter().find(|(other, _)| *other == name).map(|(_, sort)| *sort)
    }

    fn name(self) -> &'static str {
        SortColumn::ALL.iter().find(|(_, sort)| *sort == self).map_or("run", |(name, _)| name)
    }
}

/// The parsed query string of the run list. Unknown parameters are ignored.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct ListQuery {
    /// Search terms, all of which must appear in a row.
    pub(super) search: String,
    pub(super) verdict: Option<Verdict>,
    /// Shows only runs in this group of similar failures. An empty string disables the filter.
    pub(super) group: String,
    /// The kind of result to show, such as `run` or `comparison`; empty for all.
    pub(super) kind: String,
    pub(super) sort: SortColumn,
    pub(super) page: usize,
}

impl ListQuery {
    pub(super) fn parse(text: &str) -> ListQuery {
        let mut query = ListQuery::default();
        for (name, value) in text.split('&').filter_map(|field| field.split_once('=')) {
            let value = url_decode(value);
            match name {
                "q" => query.search = value,
                "verdict" => query.verdict = parse_verdict(&value),
                "group" => query.group = value,
                "kind" => query.kind = value,
                "sort" => query.sort = SortColumn::from_name(&value).unwrap_or_default(),
                "page" => query.page = value.parse().unwrap_or(0),
                _ => {}
            }
        }
        query
    }

    /// Returns the name and value of each filter that is set, and of the order.
    pub(super) fn choices(&self) -> Vec<(&'static str, String)> {
        let sort = if self.sort == SortColumn::default() { "" } else { self.sort.name() };
        let verdict = self.verdict.map_or("", Verdict::label);
        let all =
            [("verdict", verdict), ("group", &self.group), ("kind", &self.kind), ("sort", sort)];
        let chosen = all.into_iter().filter(|(_, value)| !value.is_empty());
        chosen.map(|(name, value)| (name, value.to_owned())).collect()
    }

    /// Returns the URL of the run list with this query.
    pub(super) fn url(&self) -> String {
        let mut address = format!("/?q={}", url_encode(&self.search));
        for (name, value) in self.choices() {
            address += &format!("&{name}={}", url_encode(&value));
        }
        if self.page > 0 {
            address += &format!("&page={}", self.page);
        }
        address
    }

    /// Returns the matching entries in the requested order. `entries` must be sorted newest first.
    pub(super) fn select<'a>(&self, entries: &'a [RunIndexEntry]) -> Vec<&'a RunIndexEntry> {
        let terms: Vec<String> = self.search.split_whitespace().map(str::to_lowercase).collect();
        let matches = |entry: &&RunIndexEntry| {
            let card = &entry.card;
            (self.kind.is_empty() || entry.kind() == self.kind)
                && self.verdict.is_none_or(|verdict| card.verdict == Some(verdict))
                && (self.group.is_empty() || card.group.as_ref() == Some(&self.group))
                && (terms.is_empty() || {
                    let text = searchable_text(entry);
                    terms.iter().all(|term| text.contains(term))
                })
        };
        let mut selected: Vec<&RunIndexEntry> = entries.iter().filter(matches).collect();
        selected.light_sort_by(|one, other| {
            let (one, other) = (&one.card, &other.card);
            match self.sort {
                SortColumn::Newest => Ordering::Equal,
                SortColumn::Verdict => other.verdict.cmp(&one.verdict),
                SortColumn::Sentence => one.sentence.cmp(&other.sentence),
                SortColumn::System => one.system.cmp(&other.system),
                SortColumn::Workload => one.workload.cmp(&other.workload),
                SortColumn::Faults => one.faults.cmp(&other.faults),
                SortColumn::Operations => other.operations.cmp(&one.operations),
                SortColumn::Seed => one.seed.cmp(&other.seed),
            }
        });
        selected
    }
}

/// Returns the searchable text of a row, in lower case.
fn searchable_text(entry: &RunIndexEntry) -> String {
    let row = &entry.card;
    let date = DateTime::<Utc>::from(entry.started_at).format("%Y-%m-%d %H:%M");
    let job = entry.job.map_or("", |job| kind_label(job.kind));
    let verdict = row.verdict.map_or("", Verdict::label);
    let mut text = format!(
        "{} {date} {job} {verdict} {} {} {} seed{}",
        row.name, row.sentence, row.system, row.workload, row.seed
    );
    for fault in &row.faults {
        text.push(' ');
        text.push_str(fault);
    }
    text.to_lowercase()
}

/// All verdicts, in the order of the page's filter links.
pub(super) const VERDICTS: [Verdict; 5] =
    [Verdict::Invalid, Verdict::Unknown, Verdict::Vacuous, Verdict::HarnessError, Verdict::Valid];

fn parse_verdict(word: &str) -> Option<Verdict> {
    VERDICTS.into_iter().find(|verdict| verdict.label() == word)
}

/// Decodes URL form encoding: `a+b%2Fc` becomes `a b/c`. Invalid escapes are left unchanged.
pub(super) fn url_decode(text: &str) -> String {
    percent_encoding::percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned()
}

fn url_encode(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect()
}
