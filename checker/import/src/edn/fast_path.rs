//! Parses simple EDN operation maps without building forms, such as `{:process 0, :type :invoke, :f
//! :read, :value nil}`.
//!
//! Any other input yields `None` and falls back to the general reader, which is the reference. A
//! test checks that both agree on every operation that the fast path accepts.

use squall_history::event::EventType;
use squall_history::scanner;
use squall_history::values::{ValueId, ValueTable};

/// The fields of an EDN operation that the fast path parsed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FastEdnOperation<'a> {
    pub(crate) index: Option<u64>,
    pub(crate) time_ns: Option<u64>,
    pub(crate) kind: EventType,
    pub(crate) process: u64,
    pub(crate) f: &'a str,
    /// The operation's key as written: `7`, or `"7"` with its quotes. This is also the name that
    /// [`key_to_name`](crate::keys::key_to_name) gives the key.
    pub(crate) key: Option<&'a str>,
    /// The interned value, or `None` if the map has no `:value`.
    pub(crate) value: Option<ValueId>,
}

/// Maximum nesting depth of a value on the fast path.
const DEPTH_MAX: usize = 4;

impl FastEdnOperation<'_> {
    /// Parses the operation at the start of `bytes` and returns it with its length, which spans no
    /// newline. Its value is interned in `values`.
    pub(crate) fn parse<'a>(
        bytes: &'a [u8],
        values: &mut ValueTable,
    ) -> Option<(FastEdnOperation<'a>, usize)> {
        let mut cursor = EdnCursor(scanner::ByteCursor::new(bytes, 0));
        cursor.eat(b'{')?;
        let (mut index, mut time_ns, mut kind, mut process, mut f, mut key, mut value) =
            (None, None, None, None, None, None, None);
        loop {
            cursor.skip_blank();
            if cursor.eat(b'}').is_some() {
                break;
            }
            let field = cursor.parse_keyword()?;
            cursor.skip_blank();
            // A duplicate field is an error, which the general reader reports.
            match field {
                b"index" if index.is_none() => index = Some(cursor.parse_u64()?),
                b"time" if time_ns.is_none() => time_ns = Some(cursor.parse_u64()?),
                b"process" if process.is_none() => process = Some(cursor.parse_u64()?),
                b"type" if kind.is_none() => {
                    kind = Some(match cursor.parse_keyword()? {
                        b"invoke" => EventType::Invoke,
                        b"ok" => EventType::Ok,
                        b"fail" => EventType::Fail,
                        b"info" => EventType::Info,
                        _ => return None,
                    });
                }
                b"f" if f.is_none() => f = Some(cursor.parse_keyword()?),
                b"key" if key.is_none() => key = Some(cursor.parse_key()?),
                b"value" if value.is_none() => value = Some(cursor.parse_value(values, 0)?),
                _ => return None,
            }
        }
        let f = std::str::from_utf8(f?).ok()?;
        // The meaning of a failed compare-and-set depends on its error, so use the slow path.
        if kind? == EventType::Fail && f == "cas" {
            return None;
        }
        let operation =
            FastEdnOperation { index, time_ns, kind: kind?, process: process?, f, key, value };
        Some((operation, cursor.0.position()))
    }
}

/// Reads the EDN tokens of an operation, each of which must be followed by a delimiter.
struct EdnCursor<'a>(scanner::ByteCursor<'a>);

impl<'a> EdnCursor<'a> {
    fn eat(&mut self, expected: u8) -> Option<()> {
        self.0.eat(&[expected])
    }

    fn skip_blank(&mut self) {
        self.0.take_while(|byte| matches!(byte, b' ' | b','));
    }

    /// Succeeds if the next byte ends a token.
    fn expect_delimiter(&self) -> Option<()> {
        matches!(self.0.peek()?, b' ' | b',' | b'}' | b']').then_some(())
    }

    fn parse_keyword(&mut self) -> Option<&'a [u8]> {
        self.eat(b':')?;
        self.0.parse_symbol().filter(|_| self.expect_delimiter().is_some())
    }

    fn parse_u64(&mut self) -> Option<u64> {
        self.0.parse_u64().filter(|_| self.expect_delimiter().is_some())
    }

    /// Parses a string without escapes and returns it with its quotes, which makes it valid JSON.
    fn parse_quoted_str(&mut self) -> Option<&'a str> {
        let rest = self.0.rest();
        self.eat(b'"')?;
        let text =
            self.0.take_while(|byte| matches!(byte, b' '..=b'~') && !matches!(byte, b'"' | b'\\'));
        self.eat(b'"')?;
        self.expect_delimiter()?;
        std::str::from_utf8(&rest[..text.len() + 2]).ok()
    }

    /// Parses a key that needs no conversion: a number such as `7`, or a simple string such as
    /// `"7"`. A string keeps its quotes, so that these two keys differ. Returns `None` for any
    /// other key.
    fn parse_key(&mut self) -> Option<&'a str> {
        if self.0.peek()? != b'"' {
            let rest = self.0.rest();
            self.parse_u64()?;
            return std::str::from_utf8(&rest[..rest.len() - self.0.rest().len()]).ok();
        }
        let text = self.parse_quoted_str()?;
        let mut name = scanner::ByteCursor::new(text.as_bytes(), 1);
        let is_plain = name.parse_u64().is_some() || name.parse_symbol().is_some();
        (is_plain && name.rest() == b"\"").then_some(text)
    }

    fn parse_value(&mut self, values: &mut ValueTable, depth: usize) -> Option<ValueId> {
        match self.0.peek()? {
            b'0'..=b'9' | b'-' => ValueId::from_integer(
                self.0.parse_i64().filter(|_| self.expect_delimiter().is_some())?,
            ),
            b'n' => {
                self.0.eat(b"nil").and_then(|()| self.expect_delimiter()).map(|()| ValueId::NULL)
            }
            b':' => {
                let word = std::str::from_utf8(self.parse_keyword()?).ok()?;
                values.intern(&format!("\":{word}\"")).ok()
            }
            b'"' => values.intern(self.parse_quoted_str()?).ok(),
            b'[' if depth < DEPTH_MAX => {
                self.0.skip(1);
                self.skip_blank();
                let first = self.parse_value(values, depth + 1)?;
                self.skip_blank();
                let second = self.parse_value(values, depth + 1)?;
                self.skip_blank();
                self.eat(b']')?;
                Some(values.intern_pair(first, second))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::edn::reader::{EdnItem, EdnReader};
    use crate::edn::{EdnForm, json::form_to_json};
    use crate::keys::key_to_name;

    /// Returns the fields of an operation as the general reader parses them.
    fn parse_with_general_reader(text: &str) -> Vec<(String, String)> {
        let EdnItem::Form(EdnForm::Map(pairs)) =
            EdnReader::new(text.as_bytes(), 1).read_item(None, 0).unwrap_or(EdnItem::Eof)
        else {
            return Vec::new();
        };
        pairs.iter().map(|(name, value)| (name.to_string(), form_to_json(value))).collect()
    }

    #[test]
    fn fast_path_agrees_with_the_general_reader() {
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
                let (fast, length) = FastEdnOperation::parse(text.as_bytes(), &mut table)
                    .unwrap_or_else(|| panic!("{text}"));
                let fields = parse_with_general_reader(&text);
                let expected = |name: &str| {
                    fields
                        .iter()
                        .find(|field| field.0 == name)
                        .map(|field| field.1.clone())
                        .unwrap()
                };
                assert_eq!(table.text(fast.value.unwrap()), expected(":value"), "{text}");
                assert_eq!(fast.index.unwrap().to_string(), expected(":index"));
                assert_eq!(fast.time_ns.unwrap().to_string(), expected(":time"));
                assert_eq!(fast.process.to_string(), expected(":process"));
                assert_eq!(format!("\":{}\"", fast.f), expected(":f"));
                assert_eq!(length, text.len() - 1);
            }
        }
    }

    #[test]
    fn both_readers_name_keys_alike() {
        let key = |key: &str| {
            let text = format!("{{:process 7 :type :ok :f :read :key {key} :value 1}} ");
            let fast = FastEdnOperation::parse(text.as_bytes(), &mut ValueTable::default());
            let EdnItem::Form(form) = EdnReader::new(key.as_bytes(), 1).read_item(None, 0).unwrap()
            else {
                panic!("{key}");
            };
            (fast.and_then(|(fast, _)| fast.key.map(str::to_owned)), key_to_name(&form))
        };
        for fast in ["0", "17", "\"0\"", "\"17\"", "\"k3\"", "\"a-b_c\"", "\"nil\"", "\"true\""] {
            let (fast, name) = key(fast);
            assert_eq!(fast, Some(name));
        }
        for other in ["-1", "1.5", ":k3", "\"007\"", "\"a b\"", "\"\"", "\"-\"", "\"_a\"", "nil"] {
            assert_eq!(key(other).0, None, "{other}");
        }
    }

    #[test]
    fn other_syntax_falls_back_to_the_general_reader() {
        for value in [
            "1.5", "007", "0x1f", "1N", "1/2", "\"a\\n\"", "\"ü\"", "\"a\"b", "[1 2 3]", "[1]",
            "[]", "#{1}", "{:a 1}", "nile", "true", "- 1", ":a/b", "+5",
        ] {
            let text = format!("{{:process 7 :type :ok :f :read :value {value}}} ");
            assert_eq!(
                FastEdnOperation::parse(text.as_bytes(), &mut ValueTable::default()),
                None,
                "{text}"
            );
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
            assert_eq!(
                FastEdnOperation::parse(text.as_bytes(), &mut ValueTable::default()),
                None,
                "{text}"
            );
        }
    }
}
