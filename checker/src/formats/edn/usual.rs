//! An operation of the usual spelling, read by hand: `{:process 0, :type :invoke, :f :read, :value
//! nil, :time 12, :index 3}`.
//!
//! Whatever is spelled otherwise is answered with `None` and left to the reader of forms, whose
//! word is law: a test holds that both say the same of every operation that is read here.

use crate::history::event::EventType;
use crate::history::values::{ValueId, ValueTable};

/// What such an operation says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::formats) struct Usual<'a> {
    pub(in crate::formats) index: Option<u64>,
    pub(in crate::formats) time_ns: Option<u64>,
    pub(in crate::formats) kind: EventType,
    pub(in crate::formats) process: u64,
    pub(in crate::formats) f: &'a str,
    /// The name of its key, as [`name_of`](crate::formats::keys::name_of) has it.
    pub(in crate::formats) key: Option<&'a str>,
    /// `None` if there is none.
    pub(in crate::formats) value: Option<ValueId>,
}

/// Deepest nesting of a value.
const DEPTH_MAX: usize = 4;

/// Most digits of a number: it fits 63 bits with room to spare.
const DIGITS_MAX: usize = 18;

impl Usual<'_> {
    /// The operation that these bytes begin with, and how many of them it takes; there is no line
    /// end among them. Values are looked up in the table, and added to it.
    pub(in crate::formats) fn parse<'a>(
        bytes: &'a [u8],
        values: &mut ValueTable,
    ) -> Option<(Usual<'a>, usize)> {
        let mut cursor = Cursor { bytes, place: 0 };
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
            // A field that stands twice is an error, which the other reader names.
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
        // Why a compare-and-set failed decides what it says.
        if kind? == EventType::Fail && f == "cas" {
            return None;
        }
        let usual = Usual { index, time_ns, kind: kind?, process: process?, f, key, value };
        Some((usual, cursor.place))
    }
}

struct Cursor<'a> {
    bytes: &'a [u8],
    place: usize,
}

impl<'a> Cursor<'a> {
    fn peek(&self) -> Option<u8> {
        self.bytes.get(self.place).copied()
    }

    fn byte(&mut self, expected: u8) -> Option<()> {
        (self.peek()? == expected).then(|| self.place += 1)
    }

    fn skip_blank(&mut self) {
        while let Some(b' ' | b',') = self.peek() {
            self.place += 1;
        }
    }

    fn word(&mut self) -> &'a [u8] {
        let begin = self.place;
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
        while self.peek().is_some_and(is_plain) {
            self.place += 1;
        }
        &self.bytes[begin..self.place]
    }

    /// Whether a token ends here.
    fn at_end(&self) -> Option<()> {
        matches!(self.peek()?, b' ' | b',' | b'}' | b']').then_some(())
    }

    fn keyword(&mut self) -> Option<&'a [u8]> {
        self.byte(b':')?;
        let word = self.word();
        self.at_end()?;
        (word.first()?.is_ascii_alphabetic()).then_some(word)
    }

    fn number(&mut self) -> Option<u64> {
        let begin = self.place;
        let mut number = 0_u64;
        while let Some(digit @ b'0'..=b'9') = self.peek() {
            if self.place - begin == DIGITS_MAX {
                return None;
            }
            number = number * 10 + u64::from(digit - b'0');
            self.place += 1;
        }
        self.at_end()?;
        // A number that begins with 0 may be one of another base.
        let length = self.place - begin;
        (length == 1 || (length > 1 && self.bytes[begin] != b'0')).then_some(number)
    }

    /// A text without escapes, with its quotes: so it is JSON as well.
    fn text(&mut self) -> Option<&'a str> {
        let begin = self.place;
        self.byte(b'"')?;
        while !matches!(self.peek()?, b'"') {
            matches!(self.peek()?, b' '..=b'~').then_some(())?;
            (self.peek()? != b'\\').then_some(())?;
            self.place += 1;
        }
        self.place += 1;
        self.at_end()?;
        std::str::from_utf8(&self.bytes[begin..self.place]).ok()
    }

    /// A key whose name is how it is spelled: a number, or a text that looks like a number or a
    /// keyword and so keeps its quotes.
    fn key(&mut self) -> Option<&'a str> {
        let begin = self.place;
        if self.peek()? != b'"' {
            self.number()?;
            return std::str::from_utf8(&self.bytes[begin..self.place]).ok();
        }
        let text = self.text()?;
        let mut name = Cursor { bytes: text.as_bytes(), place: 1 };
        let word = name.word();
        let is_number = word.iter().all(u8::is_ascii_digit)
            && (word.len() == 1 || word.first() != Some(&b'0'))
            && word.len() <= DIGITS_MAX;
        let is_whole = !word.is_empty() && word.len() + 2 == text.len();
        (is_whole && (is_number || word[0].is_ascii_alphabetic())).then_some(text)
    }

    fn value(&mut self, values: &mut ValueTable, depth: usize) -> Option<ValueId> {
        match self.peek()? {
            b'0'..=b'9' => ValueId::of_integer(self.number()?.cast_signed()),
            b'-' => {
                self.place += 1;
                ValueId::of_integer(-self.number()?.cast_signed())
            }
            b'n' => {
                let is_nil = self.word() == b"nil";
                self.at_end()?;
                is_nil.then_some(ValueId::NULL)
            }
            b':' => {
                let word = std::str::from_utf8(self.keyword()?).ok()?;
                values.intern(&format!("\":{word}\"")).ok()
            }
            b'"' => values.intern(self.text()?).ok(),
            b'[' if depth < DEPTH_MAX => {
                self.place += 1;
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

    /// The fields of an operation as the reader of forms has them.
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
