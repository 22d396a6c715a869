//! Parses tables whose columns are separated by commas, tabs, semicolons, bars or spaces, with an
//! optional header line.

use serde_json::Value;
use serde_json::value::RawValue;

use super::record::RawRecord;
use super::roles::FieldRole;
use super::synonyms::FunctionMeaning;
use crate::formats::text::float_to_integer;

/// The separator and the columns of a table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::formats) struct TableFormat {
    separator: char,
    /// Column names, or column numbers if the table has no header.
    pub(super) names: Vec<String>,
    /// Number of the last line before the data rows; 0 if there is none.
    header: u64,
}

/// Minimum number of columns in a history table.
const COLUMNS_MIN: usize = 3;

/// Number of leading lines that are searched for the header.
const HEADER_SEARCH_LINES: usize = 20;

impl TableFormat {
    /// Detects a table in `head`, the start of a file. If the column names are not recognised,
    /// further evidence is needed: the user passed `--fields`, or some column holds function names.
    pub(super) fn detect(head: &str, has_fields_option: bool) -> Option<TableFormat> {
        ['\t', ',', ';', '|', ' '].into_iter().find_map(|separator| {
            let mut joiner = RowJoiner { separator, open: None };
            let rows = (1_u64..).zip(head.lines()).filter_map(|(line, it)| joiner.push(line, it));
            let rows = rows.filter(|(_, row)| !is_decoration(row));
            let rows: Vec<(u64, Vec<String>)> = rows
                .take(HEADER_SEARCH_LINES)
                .map(|(line, text)| (line, split_cells(&text, separator).0))
                .collect();
            let known = |names: &[String]| {
                names.iter().filter(|name| FieldRole::from_field_name(name).is_some()).count()
            };
            let has_rows = |two: &[(u64, Vec<String>)]| {
                two[0].1.len() >= COLUMNS_MIN && two[0].1.len() == two[1].1.len()
            };
            // Title lines above the header may have the same number of separators.
            if let Some(two) = rows.windows(2).find(|two| has_rows(two) && known(&two[0].1) >= 2) {
                let (line, names) = two[0].clone();
                return Some(TableFormat { separator, names, header: line });
            }
            let (line, names) = &rows.windows(2).find(|two| has_rows(two))?[0];
            let is_name = |name: &String| name.parse::<f64>().is_err() && !is_function_name(name);
            let is_header = names.iter().all(is_name);
            let numbers = (1..=names.len()).map(|number| number.to_string());
            let (names, header) =
                if is_header { (names.clone(), *line) } else { (numbers.collect(), line - 1) };
            let is_table = match separator {
                ' ' => !is_header && has_function_column(&rows),
                _ => has_fields_option || has_function_column(&rows),
            };
            is_table.then_some(TableFormat { separator, names, header })
        })
    }

    /// Parses a line into a record; `None` for a title, header, rule or blank line.
    ///
    /// # Errors
    /// Fails if the number of cells differs from the number of columns.
    pub(super) fn parse_row(&self, text: &str, line: u64) -> Result<Option<RawRecord>, String> {
        if line <= self.header || is_decoration(text) {
            return Ok(None);
        }
        let (cells, _) = split_cells(text, self.separator);
        if cells.iter().all(String::is_empty) || cells == self.names {
            return Ok(None);
        }
        if cells.len() != self.names.len() {
            return Err(format!(
                "the row has {} cells, but the table has {} columns",
                cells.len(),
                self.names.len()
            ));
        }
        // Empty cells are skipped, and an unnamed column is known by its number.
        let fields = (1..).zip(&self.names).zip(&cells).filter_map(|((number, name), cell)| {
            let name = if name.is_empty() { format!("{number}") } else { name.clone() };
            Some((name, cell_to_json(cell)?))
        });
        Ok(Some(RawRecord { line, fields: fields.collect() }))
    }

    pub(super) fn row_joiner(&self) -> RowJoiner {
        RowJoiner { separator: self.separator, open: None }
    }
}

/// Joins the lines of a row whose quoted cell contains line breaks.
pub(super) struct RowJoiner {
    separator: char,
    /// The first line and the text of the row that is still in a quoted cell.
    open: Option<(u64, String)>,
}

impl RowJoiner {
    /// Adds a line. If it ends a row, returns that row's first line and its text.
    pub(super) fn push(&mut self, line: u64, text: &str) -> Option<(u64, String)> {
        let (is_open, row) = match self.open.take() {
            Some((first, row)) => {
                let is_open = split_cells(&format!("\"{text}"), self.separator).1;
                (is_open, (first, row + "\n" + text))
            }
            None => {
                let has_quotes = text.contains('"') && !is_decoration(text);
                (has_quotes && split_cells(text, self.separator).1, (line, text.to_owned()))
            }
        };
        if is_open {
            self.open = Some(row);
            return None;
        }
        Some(row)
    }

    /// Returns the first line and the length of a row whose quoted cell was never closed.
    pub(super) fn unfinished(self) -> Option<(u64, usize)> {
        self.open.map(|(line, row)| (line, row.len()))
    }
}

/// Returns whether a cell is an unambiguous function name.
fn is_function_name(cell: &str) -> bool {
    matches!(FunctionMeaning::from_name(cell), FunctionMeaning::Known(_))
}

/// Returns whether all rows have the same length and some column holds only function names.
fn has_function_column(rows: &[(u64, Vec<String>)]) -> bool {
    // The first row may be a header.
    let rows = || rows.iter().skip(1).map(|(_, cells)| cells);
    let length = rows().next().map_or(0, Vec::len);
    // Lines with a prefix followed by EDN are not a table.
    let is_form = |cell: &String| cell.contains('{') || cell.starts_with(':');
    rows().all(|cells| cells.len() == length && !cells.iter().any(is_form))
        && (0..length).any(|column| rows().all(|cells| is_function_name(&cells[column])))
}

/// Returns whether a line is blank, a comment, a code fence or a horizontal rule.
fn is_decoration(line: &str) -> bool {
    let line = line.trim();
    line.is_empty()
        || line.starts_with('#')
        || line.starts_with("```")
        || line.chars().all(|c| "-+|=: ".contains(c))
}

/// Splits a row into cells. A quoted cell may contain the separator, and `""` for a quote. Also
/// returns whether the row ends inside quotes.
fn split_cells(row: &str, separator: char) -> (Vec<String>, bool) {
    if separator == ' ' {
        return (row.split_whitespace().map(str::to_owned).collect(), false);
    }
    let row = match separator {
        '|' => row.trim().trim_start_matches('|').trim_end_matches('|'),
        _ => row.trim_end_matches(['\r', '\n']),
    };
    let mut cells = vec![String::new()];
    let mut in_quotes = false;
    let mut characters = row.chars().peekable();
    while let Some(character) = characters.next() {
        let Some(cell) = cells.last_mut() else { break };
        match character {
            '"' if in_quotes && characters.peek() == Some(&'"') => {
                characters.next();
                cell.push('"');
            }
            '"' if in_quotes || cell.trim().is_empty() => {
                in_quotes = !in_quotes;
                cell.truncate(if in_quotes { 0 } else { cell.len() });
            }
            other if other == separator && !in_quotes => cells.push(String::new()),
            other => cell.push(other),
        }
    }
    (cells.into_iter().map(|cell| cell.trim().to_owned()).collect(), in_quotes)
}

/// Converts a cell to JSON text, keeping numbers, arrays and objects and quoting anything else.
/// Returns `None` for an empty cell or a spreadsheet placeholder such as `#N/A`.
pub(super) fn cell_to_json(cell: &str) -> Option<String> {
    match cell {
        "" | "NaN" | "nan" | "n/a" | "N/A" | "NA" | "#N/A" => return None,
        "null" | "NULL" | "nil" | "None" => return Some("null".to_owned()),
        "true" | "True" | "TRUE" => return Some("true".to_owned()),
        "false" | "False" | "FALSE" => return Some("false".to_owned()),
        _ if cell.starts_with('#') && cell.ends_with(['!', '?']) => return None,
        _ => {}
    }
    if let Some(integer) = float_to_integer(cell.as_bytes()) {
        return Some(integer);
    }
    let may_be_json =
        cell.starts_with(|first: char| "[{-".contains(first) || first.is_ascii_digit());
    if may_be_json && serde_json::from_str::<&RawValue>(cell).is_ok() {
        return Some(cell.to_owned());
    }
    Some(Value::from(cell).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_rows(text: &str) -> Vec<String> {
        let table = TableFormat::detect(text, false).unwrap_or_else(|| panic!("{text}"));
        let rows =
            (1..).zip(text.lines()).filter_map(|(line, text)| table.parse_row(text, line).unwrap());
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
        assert!(table.parse_row("a,read", 3).unwrap_err().contains("2 cells"));
    }
}
