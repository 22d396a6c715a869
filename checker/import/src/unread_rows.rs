//! Decides whether the lines that could not be read as operations may matter to the verdict.
//!
//! Such a line resembles an operation if it names one of the file's functions, followed by one of its
//! keys and a value. Other lines are chatter, unless they contain a value that nobody wrote.

use rustc_hash::FxHashSet;
use squall_history::event::{EventProcess, EventType};
use squall_history::operation::{KeyId, OpFunction, Operation, Outcome};
use squall_history::pairing::NON_CLIENT_PROCESSES;
use squall_history::values::ValueId;
use squall_history::{History, NonClientEvent};

use super::FieldMapping;
use super::interpret::{HistoryInterpretations, Interpretation, ReadingQuestion, Relevance};
use super::records::{function_for_word, is_read_only_function, looks_like_failure};

/// The key and the value are among so many words after the function.
const OPERAND_WORDS_MAX: usize = 5;

const REMEDY: &str = "write that line in the form of the other operations, or remove it";

/// A line that is neither an operation nor a comment.
#[derive(Debug)]
pub(crate) struct UnreadRow {
    pub(crate) line: u64,
    pub(crate) text: String,
    /// Whether it may be a log message about an operation that has a row of its own.
    pub(crate) is_echo_possible: bool,
}

/// A reason to doubt some verdicts, for which there is no other reading to check.
#[derive(Debug, Clone)]
pub struct RowDoubt {
    pub reason: String,
    pub remedy: &'static str,
    pub relevance: Relevance,
}

impl UnreadRow {
    pub(crate) fn from_text(line: u64, text: &str) -> UnreadRow {
        UnreadRow { line, text: text.to_owned(), is_echo_possible: true }
    }

    /// Converts the completion of a client that had invoked nothing.
    fn from_event(mark: &NonClientEvent) -> Option<UnreadRow> {
        let event = &mark.event;
        if matches!(&event.process, EventProcess::Named(name) if NON_CLIENT_PROCESSES.contains(&name.as_str()))
        {
            return None;
        }
        let outcome = match event.kind {
            EventType::Fail => return None,
            EventType::Ok => "",
            EventType::Invoke | EventType::Info => "unknown",
        };
        let text = format!(
            "{} {} {} {outcome}",
            event.f,
            event.key.as_deref().unwrap_or_default(),
            event.value
        );
        Some(UnreadRow { line: mark.line, text, is_echo_possible: event.kind == EventType::Info })
    }
}

fn split_words(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|it: char| it.is_whitespace() || ",;=()[]{}\"'>".contains(it));
    words.map(|it| it.trim_matches([':', '.'])).filter(|it| !matches!(*it, "" | "-"))
}

/// An operation that a line seems to describe.
struct DescribedOperation<'t> {
    /// An operation of the history with the same function.
    like: Operation,
    key: Option<KeyId>,
    /// The words that could be its value. Null stands for none.
    values: Vec<&'t str>,
}

/// The functions and values of a history, by which a line is recognised as an operation.
struct HistoryVocabulary<'h> {
    history: &'h History,
    /// One operation of each function.
    examples: Vec<Operation>,
    arguments: FxHashSet<String>,
    /// The words of results, apart from the sums of counters.
    results: FxHashSet<String>,
    /// The key of each write, with each word of its value.
    writes: FxHashSet<(Option<KeyId>, String)>,
}

impl<'h> HistoryVocabulary<'h> {
    fn new(history: &'h History) -> HistoryVocabulary<'h> {
        let mut vocabulary = HistoryVocabulary {
            history,
            examples: Vec::new(),
            arguments: FxHashSet::default(),
            results: FxHashSet::default(),
            writes: FxHashSet::default(),
        };
        let has_sums = ["add", "inc", "increment", "transfer", "generate"]
            .iter()
            .any(|it| history.functions.find(it).is_some());
        for operation in &history.operations {
            if vocabulary.examples.iter().all(|it| it.f != operation.f) {
                vocabulary.examples.push(*operation);
            }
            for word in split_words(&history.value(operation.argument)) {
                vocabulary.arguments.insert(word.to_owned());
                if operation.f == OpFunction::Write {
                    vocabulary.writes.insert((operation.key, word.to_owned()));
                }
            }
            let result = history.value(operation.observed().unwrap_or(ValueId::NULL));
            if !has_sums || result.starts_with('[') {
                vocabulary.results.extend(split_words(&result).map(str::to_owned));
            }
        }
        vocabulary
    }

    fn is_unexplained(&self, word: &str) -> bool {
        self.results.contains(word)
            && !self.arguments.contains(word)
            && !matches!(word, "null" | "true" | "false")
    }

    fn describe<'t>(
        &self,
        words: &[&'t str],
        mapping: &FieldMapping,
    ) -> Option<DescribedOperation<'t>> {
        let history = self.history;
        words.iter().enumerate().find_map(|(index, word)| {
            let named = function_for_word(word, mapping)?;
            let function = match named {
                "get" => "read",
                "put" | "delete" | "cas" => "write",
                other => other,
            };
            let like = *self.examples.iter().find(|it| history.function(it) == function)?;
            let mut operands =
                Vec::from_iter(words[index + 1..].iter().copied().take(OPERAND_WORDS_MAX));
            let mut key = None;
            if !history.keys.is_empty() {
                let place = operands.iter().position(|it| history.keys.find(it).is_some())?;
                key = history.keys.find(operands.remove(place)).and_then(KeyId::new);
            }
            let is_value = |word: &&str| {
                let is_number = key.is_some() && word.parse::<i64>().is_ok();
                is_number || self.arguments.contains(*word) || self.results.contains(*word)
            };
            let mut values = Vec::from_iter(
                operands
                    .into_iter()
                    .map(|it| if it == "nil" { "null" } else { it })
                    .filter(is_value),
            );
            let takes_none =
                named == "delete" || like.argument == ValueId::NULL && like.f != OpFunction::Read;
            if takes_none && values.is_empty() && key.is_some() {
                values.push("null");
            }
            if values.is_empty() { None } else { Some(DescribedOperation { like, key, values }) }
        })
    }

    /// Returns whether the history already has the write, or the operation is on a line next to `row`.
    fn is_echo(&self, row: &UnreadRow, described: &DescribedOperation<'_>) -> bool {
        let history = self.history;
        let is_written = |word: &&str| {
            described.like.f == OpFunction::Write
                && self.writes.contains(&(described.key, (*word).to_owned()))
        };
        let from = history.operations.partition_point(|it| it.invoke_line() + 1 < row.line);
        let mut beside =
            history.operations[from..].iter().take_while(|it| it.invoke_line() <= row.line + 1);
        let is_same = |it: &Operation| {
            let value = history.value(it.observed().unwrap_or(it.argument));
            it.f == described.like.f
                && it.key == described.key
                && split_words(&value).any(|word| described.values.contains(&word))
        };
        row.is_echo_possible && (described.values.iter().any(is_written) || beside.any(is_same))
    }
}

/// Adds the reading in which the `rows` that resemble updates may have taken effect, and a doubt for
/// what no reading can express.
pub(crate) fn account_for_unread_rows(set: &mut HistoryInterpretations, mut rows: Vec<UnreadRow>) {
    let history = &set.main.history;
    rows.extend(history.marks.iter().filter_map(UnreadRow::from_event));
    if rows.is_empty() {
        return;
    }
    let vocabulary = HistoryVocabulary::new(history);
    let mut updates = Vec::new();
    let mut first_completed = None;
    let mut first_with_unexplained_value = None;
    for row in &rows {
        let words = Vec::from_iter(split_words(&row.text));
        let Some(described) = vocabulary.describe(&words, &set.fields) else {
            if words.iter().any(|word| vocabulary.is_unexplained(word)) {
                first_with_unexplained_value.get_or_insert(row.line);
            }
            continue;
        };
        if vocabulary.is_echo(row, &described) {
            continue;
        }
        let says_failure = |word: &&str| {
            !word.eq_ignore_ascii_case("info") && looks_like_failure(&format!("\"{word}\""))
        };
        if !words.iter().any(says_failure) && !row.text.contains("timed out") {
            first_completed.get_or_insert(row.line);
        }
        match history.function(&described.like) {
            "txn" => _ = first_with_unexplained_value.get_or_insert(row.line),
            function if is_read_only_function(function) => {}
            _ => updates.push((row.line, described)),
        }
    }
    let doubts = [
        (first_completed, Relevance::IfValid),
        (first_with_unexplained_value, Relevance::IfInvalid),
    ];
    for (line, relevance) in doubts {
        set.omissions.row_doubts.extend(line.map(|line| RowDoubt {
            reason: describe_row(line),
            remedy: REMEDY,
            relevance,
        }));
    }
    if let Some((line, _)) = updates.first() {
        let question = ReadingQuestion {
            likely_fields: None,
            reason: format!("{}; {REMEDY}", describe_row(*line)),
            answer: "that operation".to_owned(),
            main_answer: "the line skipped".to_owned(),
            relevance: Relevance::IfInvalid,
        };
        let history = with_indeterminate_updates(&vocabulary, updates.iter().map(|(_, it)| it));
        set.others.push(Interpretation { history, flags: Vec::new(), question: Some(question) });
    }
}

fn describe_row(line: u64) -> String {
    format!("line {line} was skipped, but could be an operation")
}

/// Returns the history with updates that may have taken effect at any time.
fn with_indeterminate_updates<'d>(
    vocabulary: &HistoryVocabulary<'_>,
    updates: impl Iterator<Item = &'d DescribedOperation<'d>>,
) -> History {
    let mut history = vocabulary.history.clone();
    let mut process = history.operations.iter().map(|it| it.process).max().unwrap_or_default();
    for update in updates {
        let takes_text = history.value(update.like.argument).starts_with('"');
        for word in &update.values {
            let is_json = *word == "null" || !takes_text && word.parse::<f64>().is_ok();
            let json = if is_json {
                (*word).to_owned()
            } else {
                serde_json::Value::from(*word).to_string()
            };
            let Ok(argument) = history.values.intern(&json) else { continue };
            process = process.saturating_add(1);
            let operation = Operation {
                process,
                key: update.key,
                argument,
                invoked_ns: 0,
                invoke_line: history.lines as u32,
                complete_line: 0,
                outcome: Outcome::Unknown,
                ..update.like
            };
            history.operations.push(operation.with_unknown_outcome());
        }
    }
    history
}
