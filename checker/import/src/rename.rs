//! Renames the fields listed in `--fields` to Squall's names while the file is streamed.
//!
//! A file that differs from Squall's or Jepsen's format only in its field names then uses the same
//! reader as that format, so renaming a field cannot change a verdict.

use std::io::{self, BufRead, BufReader, Cursor, Read};

use squall_history::extra_fields::object_fields;
use squall_history::read::LINE_BYTES_MAX;

use super::edn::EdnForm;
use super::edn::reader::EdnReader;
use super::text::{ByteSource, ReadDiagnostics};

/// The field renames to apply to each line. `data.op` is the field `op` of the object `data`.
#[derive(Debug, Clone, Default)]
pub(crate) struct FieldRenames {
    /// Pairs of old and new name.
    pub(crate) names: Vec<(String, &'static str)>,
    /// Paths of nested fields, such as `data.op`, that must move to the top level. The history
    /// parsers do not look inside nested objects.
    pub(crate) paths_to_hoist: Vec<String>,
}

impl FieldRenames {
    fn new_name<'a>(&self, path: &'a str) -> &'a str {
        self.names.iter().find(|(old, _)| old == path).map_or(path, |(_, new)| new)
    }

    /// Returns whether the object at `object_path` contains a field that must move to the top
    /// level.
    fn contains_field_to_hoist(&self, object_path: &str) -> bool {
        let is_within =
            |old: &str| old.strip_prefix(object_path).is_some_and(|it| it.starts_with('.'));
        self.paths_to_hoist.iter().any(|nested| is_within(nested))
    }

    fn collect_renamed_json_fields(
        &self,
        object: &[u8],
        prefix: &str,
        out: &mut Vec<String>,
    ) -> Option<()> {
        for (name, value) in object_fields(object).ok()? {
            let path = format!("{prefix}{}", name.as_str());
            if value.get().starts_with('{') && self.contains_field_to_hoist(&path) {
                self.collect_renamed_json_fields(value.get().as_bytes(), &format!("{path}."), out)?;
            } else {
                out.push(format!("{}:{value}", serde_json::Value::from(self.new_name(&path))));
            }
        }
        Some(())
    }

    fn collect_renamed_edn_fields(
        &self,
        pairs: Vec<(EdnForm, EdnForm)>,
        prefix: &str,
        out: &mut Vec<(EdnForm, EdnForm)>,
    ) {
        for (name, value) in pairs {
            let Some(path) = name.as_name().map(|name| format!("{prefix}{name}")) else {
                out.push((name, value));
                continue;
            };
            match value {
                EdnForm::Map(inner) if self.contains_field_to_hoist(&path) => {
                    self.collect_renamed_edn_fields(inner, &format!("{path}."), out);
                }
                value if prefix.is_empty() && self.new_name(&path) == path => {
                    out.push((name, value))
                }
                value => out.push((EdnForm::Keyword(self.new_name(&path).to_owned()), value)),
            }
        }
    }

    /// Renames the fields in a stream of JSON lines. A line that is not an object passes unchanged.
    pub(crate) fn apply_to_json<'a>(self, source: ByteSource<'a>) -> ByteSource<'a> {
        let mut source = BufReader::new(source);
        reader_from_fn(move || {
            let mut line = Vec::new();
            source.by_ref().take(LINE_BYTES_MAX as u64 + 2).read_until(b'\n', &mut line)?;
            let mut fields = Vec::new();
            Ok(match self.collect_renamed_json_fields(&line, "", &mut fields) {
                Some(()) => format!("{{{}}}\n", fields.join(",")).into_bytes(),
                None => line,
            })
        })
    }

    /// Renames the fields in an EDN stream, keeping each map on its original line. A syntax error
    /// rejects the file.
    pub(crate) fn apply_to_edn<'a>(
        self,
        source: ByteSource<'a>,
        diagnostics: &ReadDiagnostics,
    ) -> ByteSource<'a> {
        let mut reader = EdnReader::new(BufReader::new(source), 1);
        let (diagnostics, mut closer, mut line) = (diagnostics.clone(), None, 1);
        let mut next = move || {
            if let Some((form, start)) = reader.read_record(&mut closer)? {
                let form = match form.untagged() {
                    EdnForm::Map(pairs) => {
                        let mut renamed = Vec::new();
                        self.collect_renamed_edn_fields(pairs, "", &mut renamed);
                        EdnForm::Map(renamed)
                    }
                    other => other,
                };
                let gap = "\n".repeat(start.saturating_sub(line) as usize);
                line = line.max(start);
                return Ok(format!("{gap}{form} ").into_bytes());
            }
            Ok(Vec::new())
        };
        reader_from_fn(move || {
            Ok(next().unwrap_or_else(|error| {
                diagnostics.set_fatal_error(error);
                Vec::new()
            }))
        })
    }
}

/// Returns a reader over the buffers that `next` produces, up to the first empty one.
fn reader_from_fn<'a>(next: impl FnMut() -> io::Result<Vec<u8>> + Send + 'a) -> ByteSource<'a> {
    struct FnReader<F> {
        next: Option<F>,
        current: Cursor<Vec<u8>>,
    }
    impl<F: FnMut() -> io::Result<Vec<u8>>> Read for FnReader<F> {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            let mut count = self.current.read(buffer)?;
            while let Some(next) = self.next.as_mut().filter(|_| count < buffer.len()) {
                self.current = Cursor::new(next()?);
                if self.current.get_ref().is_empty() {
                    self.next = None;
                }
                count += self.current.read(&mut buffer[count..])?;
            }
            Ok(count)
        }
    }
    Box::new(FnReader { next: Some(next), current: Cursor::default() })
}
