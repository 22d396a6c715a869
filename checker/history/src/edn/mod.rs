//! Parses, converts and prints EDN, the notation of Jepsen's histories.
//!
//! [`reader`] parses a byte stream into [`EdnForm`]s. [`json`]
//! converts forms to JSON in a way that preserves equality, and `print` (a
//! form's `Display`) writes text that Clojure reads. The grammar is that of the edn-format
//! specification, plus what Clojure's `prn` emits beyond it (ratios, regular expressions, symbolic
//! values, namespaced maps).

pub mod json;
mod print;
pub mod reader;

/// A parsed EDN value.
#[derive(Debug, Clone, PartialEq)]
pub enum EdnForm {
    /// `nil`
    Nil,
    /// `true` or `false`
    Bool(bool),
    /// An integer that fits in `i64`.
    Integer(i64),
    /// An integer that does not fit in `i64`, as its sign and digits.
    BigInt(String),
    /// A floating-point number.
    Float(f64),
    /// An exact decimal as written: `1.50` for `1.50M`.
    Decimal(String),
    /// A ratio as written, such as `1/2`.
    Ratio(String),
    /// A character, such as `\a`.
    Char(char),
    /// A string.
    Text(String),
    /// A keyword, without its leading colon.
    Keyword(String),
    /// A symbol.
    Symbol(String),
    /// A regular expression, as written between its quotes.
    Regex(String),
    /// `(…)`
    List(Vec<EdnForm>),
    /// `[…]`
    Vector(Vec<EdnForm>),
    /// `#{…}`
    Set(Vec<EdnForm>),
    /// `{…}`
    Map(Vec<(EdnForm, EdnForm)>),
    /// A tagged element `#tag form`. This includes records such as `#jepsen.history.Op{…}`.
    Tagged(String, Box<EdnForm>),
}

impl EdnForm {
    /// Strips the outer tags. An unknown tag is treated as the form that it precedes.
    #[inline]
    pub fn untagged(self) -> EdnForm {
        let mut form = self;
        while let EdnForm::Tagged(_, inner) = form {
            form = *inner;
        }
        form
    }

    /// Returns the items of a two-element vector or list.
    #[inline]
    pub fn as_pair(&self) -> Option<(&EdnForm, &EdnForm)> {
        match self {
            EdnForm::Vector(items) | EdnForm::List(items) => match items.as_slice() {
                [first, second] => Some((first, second)),
                _ => None,
            },
            _ => None,
        }
    }

    /// Returns the text of a keyword, symbol or string.
    #[inline]
    pub fn as_name(&self) -> Option<&str> {
        match self {
            EdnForm::Keyword(name) | EdnForm::Symbol(name) | EdnForm::Text(name) => Some(name),
            _ => None,
        }
    }
}
