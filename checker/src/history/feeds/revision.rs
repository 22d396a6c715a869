//! Deserialises revisions (integers, decimal strings, or PostgreSQL LSNs such as `16/B374D848`) and
//! the feed line fields that contain them.

use std::fmt;

use serde::Deserialize;
use serde::de::{Deserializer, Error, IgnoredAny, MapAccess, Visitor};

/// A store's revision number, deserialised from any of the supported notations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FeedRevision(pub(super) i64);

impl FeedRevision {
    fn parse(text: &str) -> Option<FeedRevision> {
        if let Some((high, low)) = text.split_once('/') {
            let half = |digits: &str| u32::from_str_radix(digits, 16).ok();
            return i64::try_from(u64::from(half(high)?) << 32 | u64::from(half(low)?))
                .ok()
                .map(FeedRevision);
        }
        text.parse().ok().map(FeedRevision)
    }
}

impl<'de> Deserialize<'de> for FeedRevision {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<FeedRevision, D::Error> {
        struct RevisionVisitor;
        impl Visitor<'_> for RevisionVisitor {
            type Value = FeedRevision;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an integer revision")
            }
            fn visit_i64<E: Error>(self, number: i64) -> Result<FeedRevision, E> {
                Ok(FeedRevision(number))
            }
            fn visit_u64<E: Error>(self, number: u64) -> Result<FeedRevision, E> {
                i64::try_from(number).map(FeedRevision).map_err(E::custom)
            }
            fn visit_str<E: Error>(self, text: &str) -> Result<FeedRevision, E> {
                FeedRevision::parse(text)
                    .ok_or_else(|| E::custom(format!("{text:?} is not a valid revision")))
            }
        }
        deserializer.deserialize_any(RevisionVisitor)
    }
}

/// The `bookmark` field of a feed line: `{"revision":20}`, or just the number.
#[derive(Debug)]
pub(super) struct BookmarkField {
    pub(super) revision: i64,
}

impl<'de> Deserialize<'de> for BookmarkField {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<BookmarkField, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged)]
        enum BookmarkForm {
            Alone(FeedRevision),
            Named { revision: FeedRevision },
        }
        let (BookmarkForm::Alone(revision) | BookmarkForm::Named { revision }) =
            BookmarkForm::deserialize(deserializer)?;
        Ok(BookmarkField { revision: revision.0 })
    }
}

/// The `opened` field of a feed line: `{"revision":14}`, or a bare confirmation.
#[derive(Debug, Default)]
pub(super) struct OpenedField {
    pub(super) revision: Option<i64>,
}

/// The `closed` field: `{"why":"…","compacted":15,"waited_ms":5000}`, or just a reason.
#[derive(Debug, Default)]
pub(super) struct ClosedField {
    pub(super) why: String,
    pub(super) compacted: Option<i64>,
    pub(super) waited_ms: Option<u64>,
}

/// The recognised members of an `opened` or `closed` field. All others are ignored.
#[derive(Default)]
struct StatusFields {
    why: String,
    revision: Option<i64>,
    compacted: Option<i64>,
    waited_ms: Option<u64>,
}

impl<'de> Deserialize<'de> for StatusFields {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<StatusFields, D::Error> {
        struct StatusVisitor;
        impl<'de> Visitor<'de> for StatusVisitor {
            type Value = StatusFields;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a string or an object")
            }
            fn visit_str<E: Error>(self, why: &str) -> Result<StatusFields, E> {
                Ok(StatusFields { why: why.to_owned(), ..StatusFields::default() })
            }
            fn visit_bool<E: Error>(self, _: bool) -> Result<StatusFields, E> {
                Ok(StatusFields::default())
            }
            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<StatusFields, A::Error> {
                let mut fields = StatusFields::default();
                while let Some(name) = map.next_key::<String>()? {
                    match name.as_str() {
                        "revision" => {
                            fields.revision =
                                map.next_value::<Option<FeedRevision>>()?.map(|it| it.0);
                        }
                        "compacted" => {
                            fields.compacted =
                                map.next_value::<Option<FeedRevision>>()?.map(|it| it.0);
                        }
                        "why" | "reason" => fields.why = map.next_value()?,
                        "waited_ms" => fields.waited_ms = map.next_value()?,
                        _ => drop(map.next_value::<IgnoredAny>()?),
                    }
                }
                Ok(fields)
            }
        }
        deserializer.deserialize_any(StatusVisitor)
    }
}

impl<'de> Deserialize<'de> for OpenedField {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<OpenedField, D::Error> {
        StatusFields::deserialize(deserializer)
            .map(|StatusFields { revision, .. }| OpenedField { revision })
    }
}

impl<'de> Deserialize<'de> for ClosedField {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<ClosedField, D::Error> {
        let StatusFields { why, compacted, waited_ms, .. } =
            StatusFields::deserialize(deserializer)?;
        Ok(ClosedField { why, compacted, waited_ms })
    }
}
