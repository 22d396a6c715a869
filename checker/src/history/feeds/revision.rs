//! Deserialises revisions (integers, decimal strings, or PostgreSQL LSNs such as `16/B374D848`) and
//! the feed line fields that contain them.

use std::fmt;

use serde::Deserialize;
use serde::de::{Deserializer, Error, IgnoredAny, MapAccess, Visitor};

/// A store's revision number, deserialised from any of the supported notations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Revision(pub(super) i64);

impl Revision {
    fn of(text: &str) -> Option<Revision> {
        if let Some((high, low)) = text.split_once('/') {
            let half = |digits: &str| u32::from_str_radix(digits, 16).ok();
            return i64::try_from(u64::from(half(high)?) << 32 | u64::from(half(low)?))
                .ok()
                .map(Revision);
        }
        text.parse().ok().map(Revision)
    }
}

impl<'de> Deserialize<'de> for Revision {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Revision, D::Error> {
        struct OfNumber;
        impl Visitor<'_> for OfNumber {
            type Value = Revision;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an integer revision")
            }
            fn visit_i64<E: Error>(self, number: i64) -> Result<Revision, E> {
                Ok(Revision(number))
            }
            fn visit_u64<E: Error>(self, number: u64) -> Result<Revision, E> {
                i64::try_from(number).map(Revision).map_err(E::custom)
            }
            fn visit_str<E: Error>(self, text: &str) -> Result<Revision, E> {
                Revision::of(text)
                    .ok_or_else(|| E::custom(format!("{text:?} is not a valid revision")))
            }
        }
        deserializer.deserialize_any(OfNumber)
    }
}

/// The `bookmark` field of a feed line: `{"revision":20}`, or just the number.
#[derive(Debug)]
pub(super) struct Bookmark {
    pub(super) revision: i64,
}

impl<'de> Deserialize<'de> for Bookmark {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Bookmark, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged)]
        enum Form {
            Alone(Revision),
            Named { revision: Revision },
        }
        let (Form::Alone(revision) | Form::Named { revision }) = Form::deserialize(deserializer)?;
        Ok(Bookmark { revision: revision.0 })
    }
}

/// The `opened` field of a feed line: `{"revision":14}`, or a bare confirmation.
#[derive(Debug, Default)]
pub(super) struct Opened {
    pub(super) revision: Option<i64>,
}

/// The `closed` field: `{"why":"…","compacted":15,"waited_ms":5000}`, or just a reason.
#[derive(Debug, Default)]
pub(super) struct Closed {
    pub(super) why: String,
    pub(super) compacted: Option<i64>,
    pub(super) waited_ms: Option<u64>,
}

/// The recognised members of an `opened` or `closed` field. All others are ignored.
#[derive(Default)]
struct Known {
    why: String,
    revision: Option<i64>,
    compacted: Option<i64>,
    waited_ms: Option<u64>,
}

impl<'de> Deserialize<'de> for Known {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Known, D::Error> {
        struct OfAnything;
        impl<'de> Visitor<'de> for OfAnything {
            type Value = Known;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a string or an object")
            }
            fn visit_str<E: Error>(self, why: &str) -> Result<Known, E> {
                Ok(Known { why: why.to_owned(), ..Known::default() })
            }
            fn visit_bool<E: Error>(self, _: bool) -> Result<Known, E> {
                Ok(Known::default())
            }
            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Known, A::Error> {
                let mut known = Known::default();
                while let Some(name) = map.next_key::<String>()? {
                    match name.as_str() {
                        "revision" => {
                            known.revision = map.next_value::<Option<Revision>>()?.map(|it| it.0);
                        }
                        "compacted" => {
                            known.compacted = map.next_value::<Option<Revision>>()?.map(|it| it.0);
                        }
                        "why" | "reason" => known.why = map.next_value()?,
                        "waited_ms" => known.waited_ms = map.next_value()?,
                        _ => drop(map.next_value::<IgnoredAny>()?),
                    }
                }
                Ok(known)
            }
        }
        deserializer.deserialize_any(OfAnything)
    }
}

impl<'de> Deserialize<'de> for Opened {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Opened, D::Error> {
        Known::deserialize(deserializer).map(|Known { revision, .. }| Opened { revision })
    }
}

impl<'de> Deserialize<'de> for Closed {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Closed, D::Error> {
        let Known { why, compacted, waited_ms, .. } = Known::deserialize(deserializer)?;
        Ok(Closed { why, compacted, waited_ms })
    }
}
