//! Represents JSON values as IDs that are equal exactly if the values are equal.
//!
//! Small integers, which Squall's workloads write, are encoded in the ID itself, as are pairs of
//! them, the argument of a `cas`. Everything else is interned as canonical JSON, so white space and
//! escapes do not matter. Numbers are compared by their digits, never as floats. Rounding two large
//! unique values to one would cause a false positive, and so would treating `1` and `1.0` as
//! different.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::hash::BuildHasher as _;
use std::sync::Arc;

use hashbrown::HashTable;
use rustc_hash::{FxBuildHasher, FxHashMap};
use serde_json::value::RawValue;

use super::list_items::ListItems;
use super::plain_json::{PLAIN_DEPTH_MAX, canonicalize_plain, is_canonical_and_no_pair};

/// The ID of a value. Within one history, IDs are equal exactly if their values are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ValueId(i64);

impl ValueId {
    /// JSON's `null`: the value of a register that was never written.
    pub const NULL: ValueId = ValueId(-1);
    /// Marks a missing value. Public getters return `None` instead.
    pub const NONE: ValueId = ValueId(-3);

    /// Returns the ID of an integer that fits 63 bits. Larger integers must be interned.
    #[inline]
    pub fn from_integer(integer: i64) -> Option<ValueId> {
        integer.checked_mul(2).map(ValueId)
    }

    /// Returns the value if it is an integer that fits 63 bits.
    #[inline]
    pub fn integer(self) -> Option<i64> {
        (self.0 & 1 == 0).then_some(self.0 >> 1)
    }

    fn from_table_index(index: usize) -> ValueId {
        // Cannot overflow: each entry takes at least two bytes of memory, so an index is far below
        // 2^62.
        ValueId((index as i64) << 1 | 1)
    }

    /// Encodes a pair inline if both values are signed 30-bit integers.
    fn from_small_pair(first: ValueId, second: ValueId) -> Option<ValueId> {
        let half =
            |value: ValueId| value.integer().filter(|integer| SMALL_PAIR_RANGE.contains(integer));
        let (first, second) = (half(first)?, half(second)?);
        let packed = (first - SMALL_PAIR_RANGE.start) << PAIR_ELEMENT_BITS
            | (second - SMALL_PAIR_RANGE.start);
        Some(ValueId(FIRST_SMALL_PAIR - 2 * packed))
    }

    /// Decodes an inline pair; `None` for any other value.
    fn small_pair(self) -> Option<(ValueId, ValueId)> {
        let packed = (self.0 & 1 == 1 && self.0 <= FIRST_SMALL_PAIR)
            .then(|| (FIRST_SMALL_PAIR - self.0) >> 1)?;
        let half = |bits: i64| ValueId((SMALL_PAIR_RANGE.start + bits) << 1);
        (packed >> (2 * PAIR_ELEMENT_BITS) == 0).then(|| {
            (half(packed >> PAIR_ELEMENT_BITS), half(packed & ((1 << PAIR_ELEMENT_BITS) - 1)))
        })
    }

    /// Returns whether the ID encodes a pair of small integers inline.
    #[inline]
    pub fn is_small_pair(self) -> bool {
        self.small_pair().is_some()
    }

    /// Returns whether the ID encodes its value without a table entry.
    #[inline]
    pub fn is_inline(self) -> bool {
        self.integer().is_some() || self == ValueId::NULL || self.is_small_pair()
    }

    /// Returns the raw ID, which in general needs its [`ValueTable`] to be interpreted.
    pub(crate) fn raw(self) -> i64 {
        self.0
    }

    /// Wraps a raw ID without checking that it denotes a value.
    pub(crate) fn from_raw(raw: i64) -> ValueId {
        ValueId(raw)
    }

    /// Returns the value's index in its table; `None` for an inline value.
    pub(crate) fn table_index(self) -> Option<usize> {
        (self.0 & 1 == 1 && self.0 > 0).then_some((self.0 >> 1) as usize)
    }
}

/// Number of bits for each of the two integers in a pair that is packed into a [`ValueId`].
const PAIR_ELEMENT_BITS: u32 = 30;

/// Range of the integers that fit in a small pair.
const SMALL_PAIR_RANGE: std::ops::Range<i64> =
    -(1 << (PAIR_ELEMENT_BITS - 1))..1 << (PAIR_ELEMENT_BITS - 1);

/// The first of the 2^60 IDs that pack a pair of small integers. These IDs are the odd numbers -5,
/// -7, -9 and so on.
const FIRST_SMALL_PAIR: i64 = -5;

/// Interns the values of a history that a [`ValueId`] cannot encode inline.
#[derive(Clone, Default)]
pub struct ValueTable {
    /// The copies of a history share their values until one of them adds a value.
    interned: Arc<InternedValues>,
}

/// The entries of a [`ValueTable`]. The hash tables are never iterated, so their order cannot
/// affect results.
#[derive(Clone, Default)]
struct InternedValues {
    entries: Vec<ValueLocation>,
    /// All JSON texts, one after the other.
    text: String,
    /// The items of all two-element lists.
    pair_items: Vec<(ValueId, ValueId)>,
    /// The hash and the index of each JSON text.
    texts: HashTable<(u32, u32)>,
    /// The index of each two-element list.
    pairs: FxHashMap<(ValueId, ValueId), usize>,
}

/// Where [`InternedValues`] keeps an entry.
#[derive(Clone, Copy)]
enum ValueLocation {
    Text { start: usize, length: u32 },
    Pair(usize),
}

impl fmt::Debug for ValueTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries: Vec<_> = self.entries().collect();
        f.debug_struct("ValueTable").field("entries", &entries).finish_non_exhaustive()
    }
}

/// An entry of the value table.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum InternedValue<'a> {
    /// Canonical JSON.
    Text(&'a str),
    /// A two-element list that cannot be encoded inline. Every `cas` has a pair as its argument, so
    /// pairs must be compact and cheap to split.
    Pair(ValueId, ValueId),
}

/// Error for a value that is nested deeper than [`DEPTH_MAX`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NestingTooDeepError;

/// Maximum nesting of lists and maps. It equals serde_json's limit, so anything that serde_json
/// parses can be compared without deep recursion.
pub const DEPTH_MAX: usize = 128;

impl ValueTable {
    /// Returns the canonical JSON text of a value.
    pub fn text(&self, value: ValueId) -> Cow<'_, str> {
        if let Some(integer) = value.integer() {
            return integer.to_string().into();
        }
        let (first, second) = match value.table_index().and_then(|index| self.entry(index)) {
            Some(InternedValue::Text(text)) => return Cow::Borrowed(text),
            Some(InternedValue::Pair(first, second)) => (first, second),
            None => match value.small_pair() {
                Some(pair) => pair,
                None => return Cow::Borrowed("null"),
            },
        };
        // The recursion is bounded by `DEPTH_MAX`.
        ["[", &self.text(first), ",", &self.text(second), "]"].concat().into()
    }

    /// Splits a two-element list, such as the expected and new values of a `cas`; `None` for other
    /// values.
    #[inline]
    pub fn pair(&self, value: ValueId) -> Option<(ValueId, ValueId)> {
        value.small_pair().or_else(|| {
            match value.table_index().and_then(|index| self.entry(index))? {
                InternedValue::Pair(first, second) => Some((first, second)),
                InternedValue::Text(_) => None,
            }
        })
    }

    /// Returns the ID of the list `[first, second]`, interning it if necessary.
    pub fn intern_pair(&mut self, first: ValueId, second: ValueId) -> ValueId {
        if let Some(small) = ValueId::from_small_pair(first, second) {
            return small;
        }
        let index = self.interned.pairs.get(&(first, second)).copied().unwrap_or_else(|| {
            let InternedValues { entries, pairs, pair_items, .. } =
                Arc::make_mut(&mut self.interned);
            pairs.insert((first, second), entries.len());
            entries.push(ValueLocation::Pair(pair_items.len()));
            pair_items.push((first, second));
            entries.len() - 1
        });
        ValueId::from_table_index(index)
    }

    /// Returns the interned values in index order.
    #[inline]
    pub fn entries(&self) -> impl Iterator<Item = InternedValue<'_>> {
        (0..).map_while(|index| self.entry(index))
    }

    fn entry(&self, index: usize) -> Option<InternedValue<'_>> {
        let InternedValues { entries, text, pair_items, .. } = &*self.interned;
        Some(match *entries.get(index)? {
            ValueLocation::Text { start, length } => {
                InternedValue::Text(&text[start..][..length as usize])
            }
            ValueLocation::Pair(index) => {
                InternedValue::Pair(pair_items[index].0, pair_items[index].1)
            }
        })
    }

    /// Returns the number of interned values, which excludes inline ones.
    #[inline]
    pub fn len(&self) -> usize {
        self.interned.entries.len()
    }

    /// Returns whether nothing is interned: every value is a small integer, null or a small pair.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.interned.entries.is_empty()
    }

    /// Returns the ID of a value given as JSON text in any spelling, interning it if necessary.
    #[inline]
    pub fn intern(&mut self, json: &str) -> Result<ValueId, NestingTooDeepError> {
        self.intern_at_depth(json, 0)
    }

    fn intern_at_depth(
        &mut self,
        json: &str,
        depth: usize,
    ) -> Result<ValueId, NestingTooDeepError> {
        if let Some(integer) = parse_inline_integer(json) {
            return Ok(integer);
        }
        if json == "null" {
            return Ok(ValueId::NULL);
        }
        if depth + PLAIN_DEPTH_MAX <= DEPTH_MAX && is_canonical_and_no_pair(json) {
            return Ok(self.intern_text(json));
        }
        if let Some((first, second)) = split_pair(json) {
            if depth >= DEPTH_MAX {
                return Err(NestingTooDeepError);
            }
            let (first, second) =
                (self.intern_at_depth(first, depth + 1)?, self.intern_at_depth(second, depth + 1)?);
            return Ok(self.intern_pair(first, second));
        }
        let canonical = canonicalize(json, depth)?;
        Ok(parse_inline_integer(&canonical).unwrap_or_else(|| self.intern_text(&canonical)))
    }

    fn intern_text(&mut self, canonical: &str) -> ValueId {
        // The table uses both the highest and the lowest bits of a hash.
        let widen = |hash: u32| u64::from(hash) << 32 | u64::from(hash);
        let hash = FxBuildHasher.hash_one(canonical) as u32;
        let is_same = |&(other, index): &(u32, u32)| {
            other == hash && self.entry(index as usize) == Some(InternedValue::Text(canonical))
        };
        if let Some(&(_, index)) = self.interned.texts.find(widen(hash), is_same) {
            return ValueId::from_table_index(index as usize);
        }
        let InternedValues { entries, texts, text, .. } = Arc::make_mut(&mut self.interned);
        texts.insert_unique(widen(hash), (hash, entries.len() as u32), |it| widen(it.0));
        entries.push(ValueLocation::Text { start: text.len(), length: canonical.len() as u32 });
        text.push_str(canonical);
        ValueId::from_table_index(entries.len() - 1)
    }
}

/// Splits a two-element JSON array into the text of its items.
fn split_pair(json: &str) -> Option<(&str, &str)> {
    let mut items = ListItems::new(json)?;
    let pair = (items.next()?, items.next()?);
    items.next().is_none().then_some(pair)
}

fn parse_inline_integer(json: &str) -> Option<ValueId> {
    if !matches!(json.as_bytes().first(), Some(b'-' | b'0'..=b'9')) {
        return None;
    }
    json.parse::<i64>().ok().and_then(ValueId::from_integer)
}

/// Returns the canonical JSON text: no white space, shortest escapes, sorted keys, normalised
/// numbers.
fn canonicalize(json: &str, depth: usize) -> Result<Cow<'_, str>, NestingTooDeepError> {
    if depth > DEPTH_MAX {
        return Err(NestingTooDeepError);
    }
    if is_canonical_integer_or_list(json) {
        return Ok(Cow::Borrowed(json));
    }
    if json.starts_with(['[', '{'])
        && depth + PLAIN_DEPTH_MAX <= DEPTH_MAX
        && let Some(canonical) = canonicalize_plain(json)
    {
        return Ok(canonical.into());
    }
    match json.as_bytes().first() {
        Some(b'"') if json.contains('\\') => {
            // A string with a lone surrogate cannot be decoded, so it is left unchanged.
            Ok(serde_json::from_str::<String>(json)
                .map_or(Cow::Borrowed(json), |text| json_string(&text).into()))
        }
        Some(b'[') => {
            let Ok(items) = serde_json::from_str::<Vec<&RawValue>>(json) else {
                return Ok(Cow::Borrowed(json));
            };
            let items = items
                .into_iter()
                .map(|item| canonicalize(item.get(), depth + 1))
                .collect::<Result<Vec<_>, _>>()?;
            Ok(format!("[{}]", items.join(",")).into())
        }
        Some(b'{') => {
            let Ok(fields) = serde_json::from_str::<BTreeMap<String, &RawValue>>(json) else {
                return Ok(Cow::Borrowed(json));
            };
            let mut text = String::from("{");
            for (name, value) in fields {
                let separator = if text.len() == 1 { "" } else { "," };
                text += &format!(
                    "{separator}{}:{}",
                    json_string(&name),
                    canonicalize(value.get(), depth + 1)?
                );
            }
            Ok((text + "}").into())
        }
        Some(b'-' | b'0'..=b'9') => {
            Ok(canonical_number(json).map_or(Cow::Borrowed(json), Cow::Owned))
        }
        _ => Ok(Cow::Borrowed(json)),
    }
}

/// Returns whether the text is an integer, or a list of integers, in canonical form. This is a fast
/// path for the long results of set reads.
fn is_canonical_integer_or_list(json: &str) -> bool {
    let items = json.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(json);
    let mut digits = 0;
    let mut last = b',';
    for byte in items.bytes() {
        match byte {
            b'0'..=b'9' if digits < FAST_PATH_DIGITS_MAX && !(byte == b'0' && last == b'-') => {
                digits += 1
            }
            b'-' if last == b',' => {}
            b',' if last.is_ascii_digit() => digits = 0,
            _ => return false,
        }
        last = byte;
    }
    last.is_ascii_digit()
}

/// Maximum number of digits in an integer that [`is_canonical_integer_or_list`] accepts.
const FAST_PATH_DIGITS_MAX: usize = 18;

/// Largest exponent that the canonical form of a number expands into zeros, as in `1e3` to `1000`.
/// Larger exponents are kept.
const DIGITS_MAX: i64 = 40;

/// Returns the same text for all numerically equal numbers: all significant digits, with an
/// exponent only for very large or small magnitudes. Returns `None` if the exponent does not fit 64
/// bits.
fn canonical_number(json: &str) -> Option<String> {
    let (sign, magnitude) = json.strip_prefix('-').map_or(("", json), |magnitude| ("-", magnitude));
    let (mantissa, exponent) = magnitude.split_once(['e', 'E']).unwrap_or((magnitude, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let all_digits = format!("{whole}{fraction}");
    let digits = all_digits.trim_start_matches('0').trim_end_matches('0');
    if digits.is_empty() {
        return Some("0".into());
    }
    let zeros = all_digits.len() - all_digits.trim_end_matches('0').len();
    let shift = i64::try_from(zeros).ok()? - i64::try_from(fraction.len()).ok()?;
    let exponent = exponent.parse::<i64>().ok()?.checked_add(shift)?;
    let length = i64::try_from(digits.len()).ok()?;
    Some(match exponent {
        0 => format!("{sign}{digits}"),
        1.. if exponent <= DIGITS_MAX => {
            format!("{sign}{digits}{}", "0".repeat(exponent.unsigned_abs() as usize))
        }
        ..0 if exponent > -length => {
            let (whole, fraction) = digits.split_at((length + exponent) as usize);
            format!("{sign}{whole}.{fraction}")
        }
        ..0 if exponent >= -DIGITS_MAX => {
            let zeros = "0".repeat((-exponent - length) as usize);
            format!("{sign}0.{zeros}{digits}")
        }
        _ => format!("{sign}{digits}e{exponent}"),
    })
}

fn json_string(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check_equal(left: &str, right: &str) {
        let mut table = ValueTable::default();
        assert_eq!(table.intern(left), table.intern(right), "{left} and {right}");
    }

    #[track_caller]
    fn check_different(left: &str, right: &str) {
        let mut table = ValueTable::default();
        assert_ne!(table.intern(left), table.intern(right), "{left} and {right}");
    }

    #[test]
    fn values_are_equal_whatever_their_spelling() {
        check_equal("17", "17");
        check_equal("-0", "0");
        check_equal(r#""a""#, r#""\u0061""#);
        check_equal("[1, 2]", "[1,2]");
        check_equal(r#"{"a":1,"b":[ ]}"#, r#"{ "b" : [], "a" : 1 }"#);
        check_equal("9223372036854775807", "9223372036854775807");
    }

    #[test]
    fn numbers_are_compared_by_numeric_value() {
        check_equal("1.0", "1");
        check_equal("1e2", "1E2");
        check_equal("1e+2", "100.00");
        check_equal("-0.0", "0");
        check_equal("0e9", "0");
        check_equal("0.50", "5e-1");
        check_equal("12.5", "125e-1");
        check_equal("[1.0]", "[1]");
        check_equal("9007199254740993.0", "9007199254740993");
        check_equal("1e100", "10e99");
        check_equal("1e-100", "0.1e-99");
        check_equal("1e99999999999999999999", "1e99999999999999999999");
        check_different("1.5", "15");
        check_different("0.05", "0.5");
        check_different("-1.0", "1");
        check_different("1e50", "1e51");
        check_different("9007199254740993.0", "9007199254740992.0");
    }

    #[test]
    fn different_values_stay_different_even_where_floats_would_round() {
        check_different("1", r#""1""#);
        check_different("1", "true");
        check_different("null", "0");
        check_different("9223372036854775807", "9223372036854775806");
        check_different("100000000000000000000001", "100000000000000000000002");
        check_different("[100000000000000000000001]", "[100000000000000000000002]");
        check_different("4611686018427387904", "-4611686018427387904");
    }

    #[test]
    fn a_value_gives_back_its_text() {
        let mut table = ValueTable::default();
        for (json, text) in [
            ("-5", "-5"),
            ("null", "null"),
            (r#""\u001b[31m""#, r#""\u001b[31m""#),
            ("9223372036854775807", "9223372036854775807"),
        ] {
            let value = table.intern(json).unwrap();
            assert_eq!(table.text(value), text);
        }
        assert_eq!(table.len(), 2);
    }

    #[test]
    fn a_two_element_list_splits_into_a_pair() {
        let mut table = ValueTable::default();
        let one = table.intern("[1, 2]").unwrap();
        let parts = (ValueId::from_integer(1).unwrap(), ValueId::from_integer(2).unwrap());
        assert_eq!(table.pair(one), Some(parts));
        assert_eq!(table.intern_pair(parts.0, parts.1), one);
        let nested = table.intern(r#"[null, ["a", {"b": [1, 2]}]]"#).unwrap();
        assert_eq!(table.text(nested), r#"[null,["a",{"b":[1,2]}]]"#);
        assert_eq!(table.pair(nested).map(|(first, _)| first), Some(ValueId::NULL));
        for other in ["[1]", "[1,2,3]", "[]", "12", r#"{"a":1,"b":2}"#] {
            let other = table.intern(other).unwrap();
            assert_eq!(table.pair(other), None);
        }
    }

    #[test]
    fn a_list_of_two_small_integers_needs_no_table() {
        let mut table = ValueTable::default();
        let mut seen = std::collections::BTreeSet::new();
        let small = [
            SMALL_PAIR_RANGE.start,
            SMALL_PAIR_RANGE.start + 1,
            -1,
            0,
            1,
            17,
            SMALL_PAIR_RANGE.end - 1,
        ];
        for first in small {
            for second in small {
                let text = format!("[{first},{second}]");
                let value = table.intern(&text).unwrap();
                assert_eq!(
                    table.pair(value).map(|(first, second)| (first.integer(), second.integer())),
                    Some((Some(first), Some(second)))
                );
                assert_eq!(table.text(value), text);
                assert_eq!(
                    (value.integer(), value.table_index(), value.is_inline()),
                    (None, None, true)
                );
                assert!(seen.insert(value) && value != ValueId::NULL && value != ValueId::NONE);
            }
        }
        assert!(table.is_empty());
        for json in ["[0,536870912]", "[-536870913,0]", "[null,1]", "[[1,2],3]"] {
            let value = table.intern(json).unwrap();
            assert_eq!(
                (value.small_pair(), value.table_index().is_some(), value.is_inline()),
                (None, true, false)
            );
            assert_eq!(table.text(value), json);
        }
        for raw in [
            i64::MIN + 1,
            FIRST_SMALL_PAIR - (2 << (2 * PAIR_ELEMENT_BITS)),
            ValueId::NULL.0,
            ValueId::NONE.0,
        ] {
            assert_eq!(ValueId(raw).small_pair(), None);
        }
    }

    #[test]
    fn refuses_a_value_that_is_nested_too_deep() {
        let nested = |depth: usize| "[".repeat(depth) + &"]".repeat(depth);
        let mut table = ValueTable::default();
        assert!(table.intern(&nested(100)).is_ok());
        assert_eq!(table.intern(&nested(100_000)), Err(NestingTooDeepError));
    }
}
