//! Parses tables whose columns are separated by commas, tabs, semicolons, bars or spaces, with an
//! optional header line.

use super::cells::{RowJoiner, for_each_cell, push_cell, push_string, split_cells};
use super::logfmt::is_log_message;
use super::proposal::has_verb;
use super::record::RawRecord;
use super::roles::FieldRole;
use super::synonyms::FunctionMeaning;
use crate::text::SkippedLineKind;

/// The separator and the columns of a table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TableFormat {
    separator: char,
    /// Column names, or column numbers if the table has no header.
    pub(super) names: Vec<String>,
    /// Number of the last line before the data rows; 0 if there is none.
    header: u64,
    /// Whether a row may begin with `#`, as with the key `#general`.
    pub(super) allows_leading_hash: bool,
    /// Whether the last column has `""`, so that a final quote may be half of one.
    has_inner_quotes: bool,
    /// The columns in which words such as `NA` and `true` are plain text.
    literal_columns: Vec<usize>,
}

/// The kind of a line in a table.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum TableLine {
    Row,
    /// The header, a rule, or a row without content.
    Frame,
    /// A whole row that begins with `#` and no space. That may be part of its first cell.
    CommentedRow,
    Skipped(SkippedLineKind),
}

/// Minimum number of columns in a history table.
const COLUMNS_MIN: usize = 3;

/// Number of leading lines that are searched for the header.
const HEADER_SEARCH_LINES: usize = 20;

/// The separators other than a space.
const DELIMITERS: [char; 4] = ['\t', ',', ';', '|'];

/// The cells of a row, after the number of its first line.
type NumberedCells = (u64, Vec<String>);

fn count_known_names(cells: &[String]) -> usize {
    cells.iter().filter(|name| FieldRole::from_field_name(name).is_some()).count()
}

fn have_same_columns(two: &[NumberedCells]) -> bool {
    two[0].1.len() >= COLUMNS_MIN && two[0].1.len() == two[1].1.len()
}

/// Returns whether a file begins with a row of column names, whatever JSON its cells hold.
pub(crate) fn has_table_header(head: &[u8]) -> bool {
    let line = String::from_utf8_lossy(head.split(|it| *it == b'\n').next().unwrap_or_default());
    !line.contains('{')
        && DELIMITERS.iter().any(|it| count_known_names(&split_cells(&line, *it).0) >= COLUMNS_MIN)
}

fn leading_rows(head: &str, separator: char) -> Vec<NumberedCells> {
    let mut joiner = RowJoiner::new(separator);
    let rows = (1_u64..).zip(head.lines()).filter_map(|(line, it)| joiner.push(line, it));
    let rows = rows
        .filter(|(_, row)| !is_rule(row))
        .map(|(line, row)| (line, split_cells(&row, separator).0));
    // A key may begin with `#`, as does NumPy's header.
    let has_content = |cells: &[String]| {
        separator != ' '
            && cells.len() >= COLUMNS_MIN
            && (count_known_names(cells) >= COLUMNS_MIN
                || cells.iter().any(|it| is_function_name(it)))
    };
    let is_comment = |cells: &[String]| {
        cells.first().is_some_and(|it| it.starts_with('#')) && !has_content(cells)
    };
    rows.filter(|(_, cells)| !is_comment(cells)).take(HEADER_SEARCH_LINES).collect()
}

impl TableFormat {
    /// Detects a table in `head`, the start of a file. If the column names are not recognised,
    /// further evidence is needed: the user passed `--fields`, or some column holds function names.
    pub(super) fn detect(head: &str, has_fields_option: bool) -> Option<TableFormat> {
        let by_header = |separator| TableFormat::from_known_header(head, separator);
        let by_cells = |separator| TableFormat::from_cells(head, separator, has_fields_option);
        // Decimal commas can make the rows below a header look like a table of their own.
        let earliest = || DELIMITERS.into_iter().filter_map(by_cells).min_by_key(|it| it.0);
        let delimited = DELIMITERS.into_iter().find_map(by_header).or_else(|| Some(earliest()?.1));
        delimited.or_else(|| by_header(' ')).or_else(|| Some(by_cells(' ')?.1))
    }

    fn from_known_header(head: &str, separator: char) -> Option<TableFormat> {
        let rows = leading_rows(head, separator);
        // Titles and comments above the header may have the same number of separators.
        let is_header = |two: &&[NumberedCells]| {
            have_same_columns(two)
                && count_known_names(&two[0].1) >= 2
                && !(two[0].1[0].starts_with('#') && count_known_names(&two[1].1) >= COLUMNS_MIN)
        };
        let (line, names) = rows.windows(2).find(is_header)?[0].clone();
        Some(TableFormat::new(separator, names, line, &rows))
    }

    /// Also returns the line on which the table begins.
    fn from_cells(
        head: &str,
        separator: char,
        has_fields_option: bool,
    ) -> Option<(u64, TableFormat)> {
        let rows = leading_rows(head, separator);
        let (line, names) = &rows.windows(2).find(|two| have_same_columns(two))?[0];
        let is_name = |name: &String| name.parse::<f64>().is_err() && !is_function_name(name);
        // A column of locks may be called `lock`.
        let below = || rows.iter().filter(|it| it.0 > *line).map(|it| &it.1);
        let has_numbers = |column: &usize| {
            below().all(|cells| {
                cells.get(*column).is_some_and(|it| it.starts_with(|it: char| it.is_ascii_digit()))
            })
        };
        let is_header = names.iter().all(is_name)
            || names.iter().all(|it| it.starts_with(char::is_alphabetic))
                && (0..names.len()).any(|it| has_numbers(&it));
        let numbers = (1..=names.len()).map(|number| number.to_string());
        let (names, header) =
            if is_header { (names.clone(), *line) } else { (numbers.collect(), line - 1) };
        let is_table = match separator {
            ' ' => !is_header && has_function_column(&rows),
            _ => has_fields_option || has_function_column(&rows) || has_statement_column(&rows),
        };
        is_table.then(|| (*line, TableFormat::new(separator, names, header, &rows)))
    }

    fn new(
        separator: char,
        names: Vec<String>,
        header: u64,
        rows: &[NumberedCells],
    ) -> TableFormat {
        let first_cells = rows.iter().filter(|it| it.0 > header).filter_map(|it| it.1.first());
        let mut others = first_cells.filter(|it| !it.starts_with('#'));
        let allows_leading_hash = match FieldRole::from_field_name(&names[0]) {
            Some(FieldRole::Key | FieldRole::Value | FieldRole::Argument | FieldRole::Result) => {
                true
            }
            Some(_) => others.next().is_none(),
            None => others.all(|it| it.parse::<f64>().is_err()),
        };
        let has_inner_quotes = rows.iter().filter_map(|it| it.1.last()).any(|it| it.contains('"'));

        TableFormat {
            separator,
            names,
            header,
            allows_leading_hash,
            has_inner_quotes,
            literal_columns: Vec::new(),
        }
    }

    /// Takes the cells of some columns as plain text, so that different ones stay different.
    pub(super) fn keep_text_of(&mut self, is_chosen: impl Fn(&str) -> bool) {
        self.literal_columns =
            (0..self.names.len()).filter(|it| is_chosen(&self.names[*it])).collect();
    }

    /// Returns the name of the last column, unless the row `text` marks the end of that cell.
    pub(super) fn open_column(&self, text: &str) -> Option<String> {
        let is_closed = text.starts_with('|') && text.ends_with('|')
            || text.ends_with('"') && !self.has_inner_quotes;
        if is_closed { None } else { self.names.last().cloned() }
    }

    /// Parses a line. If it is a row, its cells replace the fields of `record`, whose memory they reuse.
    ///
    /// # Errors
    /// Fails if the number of cells differs from the number of columns.
    pub(super) fn parse_row(
        &self,
        text: &str,
        line: u64,
        record: &mut RawRecord,
    ) -> Result<TableLine, String> {
        // Each of several joined files may have a byte order mark and a header.
        let text = text.trim_start_matches('\u{feff}');
        if is_rule(text) {
            return Ok(TableLine::Frame);
        }
        let mut n_cells = 0;
        let mut n_fields = 0;
        let mut is_header = true;
        for_each_cell(text, self.separator, |cell| {
            if let Some(name) = self.names.get(n_cells) {
                is_header = is_header && cell.trim() == name;
                if n_fields == record.fields.len() {
                    record.fields.push(Default::default());
                }
                n_fields +=
                    usize::from(self.store_cell(n_cells, cell, &mut record.fields[n_fields]));
            }
            n_cells += 1;
        });
        record.fields.truncate(n_fields);
        record.line = line;
        let is_whole = n_cells == self.names.len();
        if is_header && is_whole || n_fields == 0 {
            return Ok(TableLine::Frame);
        }
        let comment = text.trim_start_matches(' ').strip_prefix('#');
        let is_row = |rest: &str| self.allows_leading_hash && is_whole && !rest.starts_with(' ');
        if line <= self.header || comment.is_some_and(|rest| !is_row(rest)) {
            let has_function = self.separator != ' '
                && n_cells > 1
                && text.split(self.separator).any(is_function_name);
            if has_function
                && is_whole
                && line > self.header
                && !comment.is_some_and(|it| it.starts_with(' '))
            {
                return Ok(TableLine::CommentedRow);
            }
            let may_be_row = has_function || is_whole && line > self.header;
            return Ok(TableLine::Skipped(if may_be_row {
                SkippedLineKind::PossibleOperation
            } else {
                SkippedLineKind::Comment
            }));
        }
        if n_cells == 1 && is_row_count(text) {
            return Ok(TableLine::Skipped(SkippedLineKind::Comment));
        }
        let begins_with_level =
            || ["DEBUG", "INFO", "WARN", "ERROR"].iter().any(|it| text.starts_with(it));
        if n_cells == 1 && !is_whole && (begins_with_level() || is_log_message(text)) {
            return Ok(TableLine::Skipped(SkippedLineKind::PossibleOperation));
        }
        if !is_whole {
            return Err(format!(
                "the row has {n_cells} cells, but the table has {} columns",
                self.names.len()
            ));
        }
        Ok(TableLine::Row)
    }

    /// Returns false for a cell without a value. An unnamed column is known by its number.
    fn store_cell(&self, column: usize, cell: &str, (name, json): &mut (String, String)) -> bool {
        if self.names[column].is_empty() {
            *name = (column + 1).to_string();
        } else {
            name.clone_from(&self.names[column]);
        }
        json.clear();
        let is_json = || cell.starts_with(['[', '{']) || is_integer(cell);
        if self.literal_columns.contains(&column) && !is_json() {
            push_string(cell, json);
        } else {
            push_cell(cell.trim(), json);
        }
        !json.is_empty()
    }

    pub(super) fn row_joiner(&self) -> RowJoiner {
        RowJoiner::new(self.separator)
    }
}

/// Recognises the footer of an SQL client, such as `(65 rows)` or `65 rows in set`.
fn is_row_count(line: &str) -> bool {
    let words = line.trim().trim_start_matches('(').split_once(' ');
    words.is_some_and(|(count, rest)| is_integer(count) && rest.starts_with("row"))
}

fn is_integer(cell: &str) -> bool {
    cell.strip_prefix('-').unwrap_or(cell).bytes().all(|it| it.is_ascii_digit())
}

/// Returns whether a cell is an unambiguous function name.
fn is_function_name(cell: &str) -> bool {
    matches!(FunctionMeaning::from_name(cell), FunctionMeaning::Known(_))
}

/// Returns whether all rows have the same length and some column holds only function names.
fn has_function_column(rows: &[NumberedCells]) -> bool {
    // The first row may be a header.
    let rows = || rows.iter().skip(1).map(|(_, cells)| cells);
    let length = rows().next().map_or(0, Vec::len);
    // Lines with a prefix followed by EDN are not a table.
    let is_form = |cell: &String| cell.contains('{') || cell.starts_with(':');
    rows().all(|cells| cells.len() == length && !cells.iter().any(is_form))
        && (0..length).any(|column| rows().all(|cells| is_function_name(&cells[column])))
}

/// Returns whether some column has several function names, perhaps among words such as `COMMIT`.
fn has_statement_column(rows: &[NumberedCells]) -> bool {
    let n_columns = rows.iter().map(|(_, cells)| cells.len()).max().unwrap_or(0);
    (0..n_columns).any(|column| {
        let cells = rows.iter().filter_map(|(_, cells)| cells.get(column));
        let mut functions = cells.filter(|it| !it.contains(' ') && has_verb(it));
        functions.next().is_some_and(|first| functions.any(|it| it != first))
    })
}

/// Returns whether a line is blank, a code fence or a horizontal rule.
pub(crate) fn is_rule(line: &str) -> bool {
    let line = line.trim();
    line.is_empty()
        || line.starts_with("```")
        || line.bytes().all(|it| matches!(it, b'-' | b'+' | b'|' | b'=' | b':' | b' '))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_rows(text: &str) -> Vec<String> {
        let table = TableFormat::detect(text, false).unwrap_or_else(|| panic!("{text}"));
        let rows = (1..).zip(text.lines()).filter_map(|(line, text)| {
            let mut record = RawRecord::default();
            (table.parse_row(text, line, &mut record).unwrap() == TableLine::Row).then_some(record)
        });
        let row = |record: RawRecord| {
            record.fields.into_iter().map(|(name, value)| format!("{name}:{value}")).collect()
        };
        rows.map(row).map(|row: Vec<String>| row.join(" ")).collect()
    }

    #[test]
    fn a_table_is_the_same_between_any_separators() {
        let text = "client,op,value,start,end\na,write,1,10,20\nb,read,,30,40\n";
        let expected = [
            r#"client:"a" op:"write" value:1 start:10 end:20"#,
            r#"client:"b" op:"read" start:30 end:40"#,
        ];
        assert_eq!(parse_rows(text), expected);
        for separator in ["\t", ";", "|", " | "] {
            assert_eq!(parse_rows(&text.replace(',', separator)), expected, "{separator}");
        }
        assert_eq!(parse_rows(&format!("Run of Monday\n\n# staging\n{text}\n\n")), expected);
        assert_eq!(parse_rows(&format!("Report,,,,\n,,,,\n{text}Total,,,,\n"))[..2], expected);
        assert_eq!(
            parse_rows(
                &text.replace("end\n", "end\n---,---,---,---,---\n").replace("---,", "---|")
            ),
            expected
        );
        let quoted = "client,op,value,start,end\n\"a\",\"write\",\"1\",10.0,20.0\n";
        assert_eq!(parse_rows(quoted), expected[..1]);
        assert_eq!(
            parse_rows("op,key,value\nwrite,\"a,\"\"b\",001\n"),
            [r#"op:"write" key:"a,\"b" value:"001""#]
        );
    }

    #[test]
    fn a_table_without_known_columns_needs_a_mapping() {
        for text in ["city,people,area\nBern,1,2\n", "1,2,3\n4,5,6\n", "a b\n", "x,y\n1,2\n"] {
            assert_eq!(TableFormat::detect(text, false), None, "{text}");
        }
        let table = TableFormat::detect("a,write,1\nb,write,2\n", true).unwrap();
        assert_eq!(table.names, ["1", "2", "3"]);
        let table = TableFormat::detect("client,op,value\na,read,1\n", false).unwrap();
        assert!(
            table
                .parse_row("a,read", 3, &mut RawRecord::default())
                .unwrap_err()
                .contains("2 cells")
        );
    }
}
