//! Parses simple EDN operation maps without building forms, such as `{:process 0, :type :invoke, :f
//! :read, :value nil}`.
//!
//! Any other input yields `None` and falls back to the general reader, which is the reference. A
//! test checks that both agree on every operation that the fast path accepts.

use crate::history::event::EventType;
use crate::history::values::{ValueId, ValueTable};
use crate::scanner;

/// The fields of an EDN operation that the fast path parsed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::formats) struct Usual<'a> {
    pub(in crate::formats) index: Option<u64>,
    pub(in crate::formats) time_ns: Option<u64>,
    pub(in crate::formats) kind: EventType,
    pub(in crate::formats) process: u64,
    pub(in crate::formats) f: &'a str,
    /// The name of its key, as [`name_of`](crate::formats::keys::name_of) has it.
    pub(in crate::formats) key: Option<&'a str>,
    /// The interned value, or `None` if the map has no `:value`.
    pub(in crate::formats) value: Option<ValueId>,
}

/// Maximum nesting depth of a value on the fast path.
const DEPTH_MAX: usize = 4;

impl Usual<'_> {
    /// Parses the operation at the start of `bytes` and returns it with its length, which spans no
    /// newline. Its value is interned in `values`.
    pub(in crate::formats) fn parse<'a>(
        bytes: &'a [u8],
        values: &mut ValueTable,
    ) -> Option<(Usual<'a>, usize)> {
        let mut cursor = Cursor(scanner::Cursor::new(bytes, 0));
        cursor.byte(b'{')?;
        let (mut index, mut time_ns, mut kind, mut process, mut f, mut key, mut value) =
            (None, None, None, None, None, None, None);
        loop {
            cursor.skip_blank();
            if cursor.byte(b'}').is_some() {
                break;
            }
            let field = cursor.keyword()?;
            cursor.skip_blank();
            // A duplicate field is an error, which the general reader reports.
            match field {
                b"index" if index.is_none() => index = Some(cursor.number()?),
                b"time" if time_ns.is_none() => time_ns = Some(cursor.number()?),
                b"process" if process.is_none() => process = Some(cursor.number()?),
                b"type" if kind.is_none() => {
                    kind = Some(match cursor.keyword()? {
                        b"invoke" => EventType::Invoke,
                        b"ok" => EventType::Ok,
                        b"fail" => EventType::Fail,
                        b"info" => EventType::Info,
                        _ => return None,
                    });
                }
                b"f" if f.is_none() => f = Some(cursor.keyword()?),
                b"key" if key.is_none() => key = Some(cursor.key()?),
                b"value" if value.is_none() => value = Some(cursor.value(values, 0)?),
                _ => return None,
            }
        }
        let f = std::str::from_utf8(f?).ok()?;
        // The meaning of a failed compare-and-set depends on its error, so use the slow path.
        if kind? == EventType::Fail && f == "cas" {
            return None;
        }
        let usual = Usual { index, time_ns, kind: kind?, process: process?, f, key, value };
        Some((usual, cursor.0.place()))
    }
}

/// Reads the EDN tokens of an operation, each of which must be followed by a delimiter.
struct Cursor<'a>(scanner::Cursor<'a>);

impl<'a> Cursor<'a> {
    fn byte(&mut self, expected: u8) -> Option<()> {
        self.0.literal(&[expected])
    }

    fn skip_blank(&mut self) {
        self.0.take_while(|byte| matches!(byte, b' ' | b','));
    }

    /// Succeeds if the next byte ends a token.
    fn at_end(&self) -> Option<()> {
        matches!(self.0.peek()?, b' ' | b',' | b'}' | b']').then_some(())
    }

    fn keyword(&mut self) -> Option<&'a [u8]> {
        self.byte(b':')?;
        self.0.symbol().filter(|_| self.at_end().is_some())
    }

    fn number(&mut self) -> Option<u64> {
        self.0.number().filter(|_| self.at_end().is_some())
    }

    /// Parses a string without escapes and returns it with its quotes, which makes it valid JSON.
    fn text(&mut self) -> Option<&'a str> {
        let rest = self.0.rest();
        self.byte(b'"')?;
        let text =
            self.0.take_while(|byte| matches!(byte, b' '..=b'~') && !matches!(byte, b'"' | b'\\'));
        self.byte(b'"')?;
        self.at_end()?;
        std::str::from_utf8(&rest[..text.len() + 2]).ok()
    }

    /// Parses a key whose name equals its source text: a number, or a string that keeps its quotes
    /// because it looks like a number or a keyword.
    fn key(&mut self) -> Option<&'a str> {
        if self.0.peek()? != b'"' {
            let rest = self.0.rest();
            self.number()?;
            return std::str::from_utf8(&rest[..rest.len() - self.0.rest().len()]).ok();
        }
        let text = self.text()?;
        let mut name = scanner::Cursor::new(text.as_bytes(), 1);
        let is_plain = name.number().is_some() || name.symbol().is_some();
        (is_plain && name.rest() == b"\"").then_some(text)
    }

    fn value(&mut self, values: &mut ValueTable, depth: usize) -> Option<ValueId> {
        match self.0.peek()? {
            b'0'..=b'9' | b'-' => {
                ValueId::of_integer(self.0.integer().filter(|_| self.at_end().is_some())?)
            }
            b'n' => self.0.literal(b"nil").and_then(|()| self.at_end()).map(|()| ValueId::NULL),
            b':' => {
                let word = std::str::from_utf8(self.keyword()?).ok()?;
                values.intern(&format!("\":{word}\"")).ok()
            }
            b'"' => values.intern(self.text()?).ok(),
            b'[' if depth < DEPTH_MAX => {
                self.0.skip(1);
                self.skip_blank();
                let first = self.value(values, depth + 1)?;
                self.skip_blank();
                let second = self.value(values, depth + 1)?;
                self.skip_blank();
                self.byte(b']')?;
                Some(values.pair_of(first, second))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::formats::edn::reader::{Item, Reader};
    use crate::formats::edn::{Form, json::json_of};
    use crate::formats::keys::name_of;

    /// Returns the fields of an operation as the general reader parses them.
    fn slowly(text: &str) -> Vec<(String, String)> {
        let Item::Form(Form::Map(pairs)) =
            Reader::new(text.as_bytes(), 1).item(None, 0).unwrap_or(Item::End)
        else {
            return Vec::new();
        };
        pairs.iter().map(|(name, value)| (name.to_string(), json_of(value))).collect()
    }

    #[test]
    fn both_readers_say_the_same() {
        let values = [
            "nil",
            "0",
            "-17",
            "123456789012345678",
            "[1 2]",
            "[:k3 nil]",
            "[:a-b [1, -2]]",
            ":empty",
            "[ 3 , 4 ]",
            "\"\"",
            "\"x 9 0 y\"",
            "[\"/'{~\" 1]",
        ];
        for value in values {
            for text in [
                format!(
                    "{{:index 3, :time 12, :type :ok, :process 7, :f :read, :value {value}}}\n"
                ),
                format!("{{:process 7 :type :info :value {value} :f :x_1 :time 0 , :index 0}} "),
            ] {
                let mut table = ValueTable::default();
                let (usual, length) =
                    Usual::parse(text.as_bytes(), &mut table).unwrap_or_else(|| panic!("{text}"));
                let fields = slowly(&text);
                let told = |name: &str| {
                    fields
                        .iter()
                        .find(|field| field.0 == name)
                        .map(|field| field.1.clone())
                        .unwrap()
                };
                assert_eq!(table.text(usual.value.unwrap()), told(":value"), "{text}");
                assert_eq!(usual.index.unwrap().to_string(), told(":index"));
                assert_eq!(usual.time_ns.unwrap().to_string(), told(":time"));
                assert_eq!(usual.process.to_string(), told(":process"));
                assert_eq!(format!("\":{}\"", usual.f), told(":f"));
                assert_eq!(length, text.len() - 1);
            }
        }
    }

    #[test]
    fn both_readers_name_keys_alike() {
        let key = |key: &str| {
            let text = format!("{{:process 7 :type :ok :f :read :key {key} :value 1}} ");
            let usual = Usual::parse(text.as_bytes(), &mut ValueTable::default());
            let Item::Form(form) = Reader::new(key.as_bytes(), 1).item(None, 0).unwrap() else {
                panic!("{key}");
            };
            (usual.and_then(|(usual, _)| usual.key.map(str::to_owned)), name_of(&form))
        };
        for usual in ["0", "17", "\"0\"", "\"17\"", "\"k3\"", "\"a-b_c\"", "\"nil\"", "\"true\""] {
            let (usual, name) = key(usual);
            assert_eq!(usual, Some(name));
        }
        for other in ["-1", "1.5", ":k3", "\"007\"", "\"a b\"", "\"\"", "\"-\"", "\"_a\"", "nil"] {
            assert_eq!(key(other).0, None, "{other}");
        }
    }

    #[test]
    fn what_is_spelled_otherwise_is_left_to_the_other_reader() {
        for value in [
            "1.5", "007", "0x1f", "1N", "1/2", "\"a\\n\"", "\"ü\"", "\"a\"b", "[1 2 3]", "[1]",
            "[]", "#{1}", "{:a 1}", "nile", "true", "- 1", ":a/b", "+5",
        ] {
            let text = format!("{{:process 7 :type :ok :f :read :value {value}}} ");
            assert_eq!(Usual::parse(text.as_bytes(), &mut ValueTable::default()), None, "{text}");
        }
        for text in [
            "{:process :nemesis :type :info :f :read}",
            "{:process 1 :type :ok :f :read :f :read}",
            "{:process 1 :type :ok :f :read :node \"n1\"}",
            "{:process 1 :type :fail :f :cas :value [1 2]}",
            "{:process 1 :type :ok :f :read",
            "{:process 1\n :type :ok :f :read}",
            "{:type :ok :f :read}",
            "{:process -1 :type :ok :f :read}",
            "{:process 1 :type :ok :f :read :time -1}",
        ] {
            assert_eq!(Usual::parse(text.as_bytes(), &mut ValueTable::default()), None, "{text}");
        }
    }
}
