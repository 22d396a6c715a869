//! Serialises types as JSON.
//!
//! `serde_json::to_string` and `to_string_pretty` use different serialiser types, so calling both
//! would compile each `Serialize` implementation twice. This module selects the layout at run time
//! and needs only one serialiser type.

use std::io::{self, Write};

use serde::Serialize;
use serde_json::ser::{CompactFormatter, Formatter, PrettyFormatter};
use serde_json::{Serializer, Value};

/// Serialises `value` as compact JSON on one line.
pub(crate) fn to_json<T: Serialize + ?Sized>(value: &T) -> String {
    serialise(value, JsonLayout::Compact)
}

/// Serialises `value` as indented JSON.
pub(crate) fn to_pretty_json<T: Serialize + ?Sized>(value: &T) -> String {
    serialise(value, JsonLayout::Pretty(PrettyFormatter::new()))
}

/// Converts `value` to a JSON tree. It avoids a round trip through text, because `serde_json` can
/// get the last digit of a float wrong when parsing.
pub(crate) fn to_value<T: Serialize + ?Sized>(value: &T) -> Value {
    serde_json::to_value(value).expect("types of the program have keys that are texts")
}

fn serialise<T: Serialize + ?Sized>(value: &T, layout: JsonLayout) -> String {
    let mut serializer = Serializer::with_formatter(Vec::with_capacity(256), layout);
    value.serialize(&mut serializer).expect("types of the program have keys that are texts");
    String::from_utf8(serializer.into_inner()).expect("serde_json writes UTF-8")
}

/// A formatter that delegates to either of the two formatters of `serde_json`.
enum JsonLayout {
    Compact,
    Pretty(PrettyFormatter<'static>),
}

/// Implements the listed methods of [`Formatter`] by calling the selected formatter.
macro_rules! delegate {
    ($($method:ident($($first:ident)?))+) => {$(
        fn $method<W: Write + ?Sized>(&mut self, out: &mut W $(, $first: bool)?) -> io::Result<()> {
            match self {
                JsonLayout::Compact => CompactFormatter.$method(out $(, $first)?),
                JsonLayout::Pretty(pretty) => pretty.$method(out $(, $first)?),
            }
        }
    )+};
}

impl Formatter for JsonLayout {
    // These are all the methods that `PrettyFormatter` overrides.
    delegate! {
        begin_array() begin_array_value(first) end_array_value() end_array()
        begin_object() begin_object_key(first) begin_object_value() end_object_value() end_object()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::json;
    use serde_json::value::to_raw_value;

    use super::*;

    #[derive(serde::Serialize)]
    enum SampleEnum {
        Unit,
        New(u8),
        Pair(u8, f32),
        Fields { a: char, none: Option<()> },
        Empty {},
    }

    #[test]
    fn both_styles_are_those_of_serde_json() {
        let kinds = [
            SampleEnum::Unit,
            SampleEnum::New(1),
            SampleEnum::Pair(2, 0.1),
            SampleEnum::Fields { a: 'ä', none: None },
            SampleEnum::Empty {},
        ];
        let tree = json!({
            "list": [1, [], {}, [null, true]],
            "nested": {"text": "a\n\"b\"\u{1}\\", "less": -1.5e-7, "whole": 2.0, "empty": ""},
        });
        let raw = to_raw_value(&json!(["raw", {"a": 1}])).unwrap();
        let all = (kinds, BTreeMap::from([(-3, [1_u64 << 63]), (12, [0])]), tree, raw);
        assert_eq!(super::to_json(&all), serde_json::to_string(&all).unwrap());
        assert_eq!(to_pretty_json(&all), serde_json::to_string_pretty(&all).unwrap());
        assert_eq!(to_value(&all.2), all.2);
    }

    #[test]
    fn a_fraction_in_a_tree_keeps_every_digit() {
        for step in 1..20_000 {
            let fraction = 1.0 / f64::from(step);
            assert_eq!(to_value(&fraction), fraction);
        }
    }

    #[test]
    #[should_panic(expected = "keys that are texts")]
    fn a_list_is_not_a_key() {
        super::to_json(&BTreeMap::from([([1], 2)]));
    }
}
