//! Parses, converts and prints EDN, the notation of Jepsen's histories.
//!
//! [`reader`] parses a byte stream into [`EdnForm`]s, and [`operations`] turns a history's forms
//! into entries. [`json`] converts forms to JSON in a way that preserves equality, and `print` (a
//! form's `Display`) writes text that Clojure reads. The grammar is that of the edn-format
//! specification, plus what Clojure's `prn` emits beyond it (ratios, regular expressions, symbolic
//! values, namespaced maps).

pub(super) mod fast_path;
pub(super) mod json;
pub(super) mod keywords;
pub(super) mod operations;
mod print;
pub(super) mod reader;

/// A parsed EDN value.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum EdnForm {
    Nil,
    Bool(bool),
    Integer(i64),
    /// An integer that does not fit in `i64`, as its sign and digits.
    BigInt(String),
    Float(f64),
    /// An exact decimal as written: `1.50` for `1.50M`.
    Decimal(String),
    /// A ratio as written, such as `1/2`.
    Ratio(String),
    Char(char),
    Text(String),
    /// A keyword, without its leading colon.
    Keyword(String),
    Symbol(String),
    Regex(String),
    List(Vec<EdnForm>),
    Vector(Vec<EdnForm>),
    Set(Vec<EdnForm>),
    Map(Vec<(EdnForm, EdnForm)>),
    /// A tagged element `#tag form`. This includes records such as `#jepsen.history.Op{…}`.
    Tagged(String, Box<EdnForm>),
}

impl EdnForm {
    /// Strips the outer tags. An unknown tag is treated as the form that it precedes.
    pub(super) fn untagged(self) -> EdnForm {
        let mut form = self;
        while let EdnForm::Tagged(_, inner) = form {
            form = *inner;
        }
        form
    }

    /// Returns the items of a two-element vector or list.
    pub(super) fn as_pair(&self) -> Option<(&EdnForm, &EdnForm)> {
        match self {
            EdnForm::Vector(items) | EdnForm::List(items) => match items.as_slice() {
                [first, second] => Some((first, second)),
                _ => None,
            },
            _ => None,
        }
    }

    /// Returns the text of a keyword, symbol or string.
    pub(super) fn as_name(&self) -> Option<&str> {
        match self {
            EdnForm::Keyword(name) | EdnForm::Symbol(name) | EdnForm::Text(name) => Some(name),
            _ => None,
        }
    }
}
