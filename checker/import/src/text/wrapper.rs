//! Extracts the operations from an enclosing JSON object, such as
//! `{"run":7,"operations":[{…},{…}]}`.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io::{self, Read};

use serde_json::value::RawValue;
use squall_history::escape::printable;
use squall_history::sorting::LightSort as _;

use super::replace_non_finite;
use super::{PeekedSource, ReadDiagnostics};

/// Maximum length of a field name quoted in a note.
const SHOWN_CHARS_MAX: usize = 40;

impl PeekedSource<'_> {
    /// If the file is one JSON object with arrays of objects, returns the only array, or the
    /// `chosen` ones as one. Otherwise returns the file unchanged, and records the names of any arrays.
    ///
    /// # Errors
    /// Fails if the file cannot be read.
    pub(crate) fn unwrap_operation_array(
        self,
        chosen: &[&str],
        diagnostics: &ReadDiagnostics,
    ) -> io::Result<Self> {
        if !is_object_wrapping_array(&self.head) {
            return Ok(self);
        }
        let mut all = Vec::new();
        self.into_source().read_to_end(&mut all)?;
        if let Cow::Owned(replaced) = replace_non_finite(&all) {
            all = replaced;
        }
        let fields: BTreeMap<String, &RawValue> = serde_json::from_slice(&all).unwrap_or_default();
        let is_list = |value: &&RawValue| {
            serde_json::from_str::<Vec<BTreeMap<String, &RawValue>>>(value.get())
                .is_ok_and(|objects| !objects.is_empty())
        };
        let lists: Vec<_> = fields.iter().filter(|(_, value)| is_list(value)).collect();
        let is_wanted = |name: &str| chosen.is_empty() || chosen.contains(&name);
        let exists = |name: &&str| lists.iter().any(|it| it.0 == name);
        if !chosen.iter().all(exists) || chosen.is_empty() && lists.len() != 1 {
            diagnostics
                .update_ambiguities(|it| it.arrays = lists.iter().map(|it| it.0.clone()).collect());
            return PeekedSource::peek(Box::new(io::Cursor::new(all)));
        }
        let mut wanted: Vec<&str> = Vec::new();
        for (name, list) in lists {
            let shown = printable(name, SHOWN_CHARS_MAX);
            if is_wanted(name) {
                diagnostics.add_note(format!("the operations were read from the field `{shown}`"));
                wanted.push(list.get());
            } else {
                let length = serde_json::from_str::<Vec<&RawValue>>(list.get())?.len();
                diagnostics.add_note(format!("skipped the array `{shown}`, of length {length}"));
            }
        }
        PeekedSource::peek(Box::new(io::Cursor::new(join_arrays(&all, wanted))))
    }
}

/// Joins nonempty `arrays`, which are slices of `file`. Each element keeps its line number.
fn join_arrays(file: &[u8], mut arrays: Vec<&str>) -> Vec<u8> {
    arrays.light_sort_by_key(|array| array.as_ptr());
    let mut text = Vec::new();
    let mut end = 0;
    for array in arrays {
        let begin = array.as_ptr() as usize - file.as_ptr() as usize;
        text.extend(file[end..begin].iter().filter(|byte| **byte == b'\n'));
        text.push(if end == 0 { b'[' } else { b',' });
        end = begin + array.len();
        text.extend_from_slice(&file[begin + 1..end - 1]);
    }
    text.push(b']');
    text
}

/// Returns whether the file appears to be a single object that contains an array of objects.
fn is_object_wrapping_array(file_start: &[u8]) -> bool {
    let text = file_start.trim_ascii_start();
    if !text.starts_with(b"{") {
        return false;
    }
    let (mut depth, mut in_text, mut escaped, mut last) = (0_u32, false, false, b' ');
    let mut found = false;
    for (offset, &byte) in text.iter().enumerate() {
        match byte {
            _ if in_text => {
                in_text = byte != b'"' || escaped;
                escaped = byte == b'\\' && !escaped;
                last = b'"';
                continue;
            }
            b'"' => in_text = true,
            b'{' | b'[' => {
                found |= byte == b'{' && depth == 2 && last == b'[';
                depth += 1;
            }
            b'}' | b']' => depth -= 1,
            _ => {}
        }
        if depth == 0 {
            return found && text[offset + 1..].trim_ascii().is_empty();
        }
        if !byte.is_ascii_whitespace() {
            last = byte;
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_only_list_of_objects_is_taken_out_of_its_object() {
        let unwrap = |text: &str| {
            let text = PeekedSource::from_bytes(text.as_bytes().to_vec())
                .unwrap_operation_array(&[], &ReadDiagnostics::default())
                .unwrap();
            String::from_utf8(text.head).unwrap()
        };
        assert_eq!(
            unwrap("{\"run\":7,\n\"all\":[{\"a\":1},{\"a\":2}]}\n"),
            "\n[{\"a\":1},{\"a\":2}]"
        );
        for same in [
            "{\"a\":1}\n{\"a\":[{\"b\":1}]}\n",
            "{\"a\":[{\"b\":1}]}\n{\"a\":2}\n",
            "{\"a\":[1,2]}\n",
            "{\"a\":[{\"b\":1}],\"c\":[{\"b\":1}]}\n",
            "[{\"a\":1}]",
            "}",
        ] {
            assert_eq!(unwrap(same), same);
        }
    }
}
