//! Parses and builds the query string of the run list: search text, filters, sort order and page.

use std::cmp::Ordering;
use std::fmt::Write;

use serde::Serialize;
use squall_checker::sorting::LightSort as _;
use squall_checker::verdict::Verdict;

use super::runs::Entry;
use crate::report::Card;

pub(super) const ROWS: usize = 200;

/// The column by which the run list is sorted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Sort {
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

impl Sort {
    /// All columns with their titles, in display order.
    pub(super) const ALL: [(&'static str, Sort); 8] = [
        ("run", Sort::Newest),
        ("verdict", Sort::Verdict),
        ("why", Sort::Sentence),
        ("system", Sort::System),
        ("workload", Sort::Workload),
        ("faults", Sort::Faults),
        ("operations", Sort::Operations),
        ("seed", Sort::Seed),
    ];

    fn named(name: &str) -> Option<Sort> {
        Sort::ALL.iter().find(|(other, _)| *other == name).map(|(_, sort)| *sort)
    }

    fn name(self) -> &'static str {
        Sort::ALL.iter().find(|(_, sort)| *sort == self).map_or("run", |(name, _)| name)
    }
}

/// The parsed query string of the run list. Unknown parameters are ignored.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Query {
    /// Search terms, all of which must appear in a row.
    pub(super) search: String,
    pub(super) verdict: Option<Verdict>,
    /// The failure group to show; empty for all.
    pub(super) group: String,
    /// The kind of result to show, such as `run` or `comparison`; empty for all.
    pub(super) kind: String,
    pub(super) sort: Sort,
    pub(super) page: usize,
}

impl Query {
    pub(super) fn read(text: &str) -> Query {
        let mut query = Query::default();
        for (name, value) in text.split('&').filter_map(|field| field.split_once('=')) {
            let value = decoded(value);
            match name {
                "q" => query.search = value,
                "verdict" => query.verdict = verdict(&value),
                "group" => query.group = value,
                "kind" => query.kind = value,
                "sort" => query.sort = Sort::named(&value).unwrap_or_default(),
                "page" => query.page = value.parse().unwrap_or(0),
                _ => {}
            }
        }
        query
    }

    /// Returns the URL of the run list with this query.
    pub(super) fn address(&self) -> String {
        let mut address = format!("/?q={}", encoded(&self.search));
        if let Some(verdict) = self.verdict {
            address += &format!("&verdict={}", encoded(verdict.word()));
        }
        if !self.group.is_empty() {
            address += &format!("&group={}", encoded(&self.group));
        }
        if !self.kind.is_empty() {
            address += &format!("&kind={}", encoded(&self.kind));
        }
        if self.sort != Sort::default() {
            address += &format!("&sort={}", self.sort.name());
        }
        if self.page > 0 {
            address += &format!("&page={}", self.page);
        }
        address
    }

    /// Returns the matching entries in the requested order. `entries` must be sorted newest first.
    pub(super) fn choose<'a>(&self, entries: &'a [Entry]) -> Vec<&'a Entry> {
        let words: Vec<String> = self.search.split_whitespace().map(str::to_lowercase).collect();
        let matches = |entry: &&Entry| {
            let card = &entry.card;
            (self.kind.is_empty() || entry.kind() == self.kind)
                && self.verdict.is_none_or(|verdict| card.verdict == Some(verdict))
                && (self.group.is_empty() || card.group.as_ref() == Some(&self.group))
                && (words.is_empty() || {
                    let text = text(card);
                    words.iter().all(|word| text.contains(word))
                })
        };
        let mut chosen: Vec<&Entry> = entries.iter().filter(matches).collect();
        chosen.light_sort_by(|one, other| {
            let (one, other) = (&one.card, &other.card);
            match self.sort {
                Sort::Newest => Ordering::Equal,
                Sort::Verdict => other.verdict.cmp(&one.verdict),
                Sort::Sentence => one.sentence.cmp(&other.sentence),
                Sort::System => one.system.cmp(&other.system),
                Sort::Workload => one.workload.cmp(&other.workload),
                Sort::Faults => one.faults.cmp(&other.faults),
                Sort::Operations => other.operations.cmp(&one.operations),
                Sort::Seed => one.seed.cmp(&other.seed),
            }
        });
        chosen
    }
}

/// Returns the searchable text of a row, in lower case.
fn text(card: &Card) -> String {
    let verdict = card.verdict.map_or("", Verdict::word);
    let mut text = format!(
        "{} {verdict} {} {} {} seed{}",
        card.name, card.sentence, card.system, card.workload, card.seed
    );
    for fault in &card.faults {
        text.push(' ');
        text.push_str(fault);
    }
    text.to_lowercase()
}

/// All verdicts, in the order of the page's filter links.
pub(super) const VERDICTS: [Verdict; 5] =
    [Verdict::Invalid, Verdict::Unknown, Verdict::Vacuous, Verdict::HarnessError, Verdict::Valid];

fn verdict(word: &str) -> Option<Verdict> {
    VERDICTS.into_iter().find(|verdict| verdict.word() == word)
}

/// Decodes URL form encoding: `a+b%2Fc` becomes `a b/c`. Invalid escapes are left unchanged.
pub(super) fn decoded(text: &str) -> String {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let [first, after @ ..] = rest {
        let hex = after.get(..2).and_then(|hex| std::str::from_utf8(hex).ok());
        let byte = hex.and_then(|hex| u8::from_str_radix(hex, 16).ok());
        bytes.push(match (first, byte) {
            (b'%', Some(byte)) => byte,
            (b'+', _) => b' ',
            (first, _) => *first,
        });
        rest = if *first == b'%' && byte.is_some() { &after[2..] } else { after };
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

pub(super) fn encoded(text: &str) -> String {
    let mut address = String::with_capacity(text.len());
    for byte in text.bytes() {
        match byte {
            b' ' => address.push('+'),
            b'0'..=b'9' | b'a'..=b'z' | b'A'..=b'Z' | b'-' | b'_' | b'.' => {
                address.push(byte.into())
            }
            // Writing to a string cannot fail.
            byte => drop(write!(address, "%{byte:02X}")),
        }
    }
    address
}
