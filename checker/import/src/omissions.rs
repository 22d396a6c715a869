//! Accounts for the lines and fields of a file that its history does not contain.

use squall_history::History;
use squall_history::event::{EventProcess, EventType};
use squall_history::operation::Outcome;
use squall_history::pairing::NON_CLIENT_PROCESSES;
use squall_history::vocabulary::FieldMeaning;

use super::gaps::FieldGaps;
use super::records::WordDoubt;
use super::records::is_read_only_function;
use super::text::ImportAmbiguities;
use super::unread_rows::RowDoubt;
use super::{FieldMapping, format_name_list, unrecognized};

/// The lines and fields of a file that its history does not use.
#[derive(Debug, Clone, Default)]
pub struct InputOmissions {
    /// The fields that Squall does not recognise, except those that the user chose to ignore.
    pub(crate) ignored_fields: Vec<String>,
    /// The fields that only the user's model can interpret.
    model_fields: Vec<String>,
    /// The functions that the user chose to ignore, each with its number of operations.
    dropped_functions: Vec<(String, usize)>,
    /// The first line that is not an operation, and the number of such lines.
    skipped_lines: Option<(u64, u64)>,
    /// The same for comments and titles.
    comment_lines: Option<(u64, u64)>,
    /// The first `info` line of a client that completes no invocation, and their number.
    unpaired_lines: Option<(u64, u64)>,
    /// The number of reads that `refused` takes out of the check.
    n_unchecked_reads: usize,
    /// Whether no field names the clients, so that each operation got a process of its own.
    pub lacks_clients: bool,
    /// The ignored fields that may change what an operation means.
    pub gaps: FieldGaps,
    /// The lines that were not read, and may be operations.
    pub row_doubts: Vec<RowDoubt>,
    /// Other meanings that words could have. Each becomes a reading.
    pub(crate) word_doubts: Vec<WordDoubt>,
    /// The items of `--fields` that match nothing in the file.
    pub(crate) unmatched_items: Vec<String>,
}

impl InputOmissions {
    pub(crate) fn from_history(
        history: &History,
        mapping: &FieldMapping,
        file: &ImportAmbiguities,
        dropped_functions: Vec<(String, usize)>,
    ) -> InputOmissions {
        let mut unused = unrecognized::ignored_fields(history, mapping);
        let is_verbatim = mapping.keeps_operations_verbatim();
        // A model also gets the fields that Squall has interpreted.
        unused.retain(|name| !is_verbatim || file.roles.iter().all(|(_, field)| field != name));
        let mut omissions = InputOmissions { dropped_functions, ..InputOmissions::default() };
        if !history.is_recorded_by_squall() {
            omissions.gaps = FieldGaps::find(history, &unused, file, mapping);
            omissions.n_unchecked_reads = count_unchecked_reads(history, mapping);
            omissions.lacks_clients = file.lacks_processes;
            omissions.skipped_lines = file.skipped_lines;
            omissions.comment_lines = file.comment_lines;
            let mut unpaired = history.marks.iter().filter(|mark| {
                let is_actor = matches!(&mark.event.process, EventProcess::Named(name)
                    if NON_CLIENT_PROCESSES.contains(&name.as_str()));
                mark.event.kind == EventType::Info && !is_actor
            });
            omissions.unpaired_lines =
                unpaired.next().map(|it| (it.line, 1 + unpaired.count() as u64));
        }
        // A tag is checked only against conditions.
        let is_checked =
            |name: &str| history.annotations().is_some_and(|it| it.applied_fields.contains(name));
        unused.extend(
            mapping
                .name_with_meaning(FieldMeaning::Tag)
                .filter(|it| !is_checked(it))
                .map(str::to_owned),
        );
        *(if is_verbatim { &mut omissions.model_fields } else { &mut omissions.ignored_fields }) =
            unused;
        omissions
    }

    /// Returns one note for each kind of content that was ignored.
    pub fn notes(&self) -> Vec<String> {
        let fields = |text: &str, names: &[String]| {
            (!names.is_empty()).then(|| format!("{text}: {}", format_name_list(names)))
        };
        let lines = |lines: Option<(u64, u64)>, one: &str, many: &str| match lines? {
            (first, 1) => Some(format!("line {first} {one} and was ignored")),
            (first, n) => {
                Some(format!("{n} lines {many} and were ignored; the first is line {first}"))
            }
        };
        let functions = self.dropped_functions.iter().map(|(name, count)| {
            let operations = if *count == 1 { "operation was" } else { "operations were" };
            format!(
                "{count} {} {operations} skipped, as specified by `--fields`",
                format_name_list(&[name])
            )
        });
        let unchecked = match self.n_unchecked_reads {
            0 => None,
            n => Some(format!(
                "the reads that `refused` marks were not checked, and count as failed: {n}"
            )),
        };
        let notes = [
            unchecked,
            fields("unrecognized fields were ignored", &self.ignored_fields),
            fields("these items of `--fields` match nothing in the file", &self.unmatched_items),
            fields("only the model program interprets these fields", &self.model_fields),
            lines(self.skipped_lines, "is not an operation", "are not operations"),
            lines(self.comment_lines, "is a comment or title", "are comments or titles"),
            lines(self.unpaired_lines, "completes no invocation", "complete no invocation"),
        ];
        notes.into_iter().flatten().chain(functions).collect()
    }
}

fn count_unchecked_reads(history: &History, mapping: &FieldMapping) -> usize {
    let Some(name) = mapping.name_with_meaning(FieldMeaning::Refused) else { return 0 };
    let table = history.shared_extra_fields();
    let failed = history.operations.iter().filter(|it| it.outcome == Outcome::Fail);
    let reads = failed.filter(|it| is_read_only_function(history.function(it)));
    reads
        .filter(|it| {
            table.operation_fields(it).any(|field| field.0 == name && mapping.is_set(field.1))
        })
        .count()
}
