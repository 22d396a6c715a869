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

/// The `bookmark` field of a feed line, which says that all changes up to a revision were sent.
/// Written as `{"revision":20}`, or just the number.
#[derive(Debug)]
pub(super) struct RawFeedBookmark {
    pub(super) revision: i64,
}

impl<'de> Deserialize<'de> for RawFeedBookmark {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<RawFeedBookmark, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged)]
        enum RevisionOrObject {
            Alone(FeedRevision),
            Named { revision: FeedRevision },
        }
        let (RevisionOrObject::Alone(revision) | RevisionOrObject::Named { revision }) =
            RevisionOrObject::deserialize(deserializer)?;
        Ok(RawFeedBookmark { revision: revision.0 })
    }
}

/// The `opened` field of a feed line, which says that the store accepted the subscription. It may
/// give the store's current revision, as in `{"revision":14}`.
#[derive(Debug, Default)]
pub(super) struct RawSubscriptionOpened {
    pub(super) revision: Option<i64>,
}

/// The `closed` field: `{"why":"…","compacted":15,"waited_ms":5000}`, or just a reason.
#[derive(Debug, Default)]
pub(super) struct RawSubscriptionClosed {
    pub(super) why: String,
    pub(super) compacted: Option<i64>,
    pub(super) waited_ms: Option<u64>,
}

/// The JSON object in a feed line's `opened` or `closed` field. Unknown keys are ignored.
#[derive(Default)]
struct RawSubscriptionStatus {
    why: String,
    revision: Option<i64>,
    compacted: Option<i64>,
    waited_ms: Option<u64>,
}

impl<'de> Deserialize<'de> for RawSubscriptionStatus {
    fn deserialize<D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<RawSubscriptionStatus, D::Error> {
        struct StatusVisitor;
        impl<'de> Visitor<'de> for StatusVisitor {
            type Value = RawSubscriptionStatus;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a string or an object")
            }
            fn visit_str<E: Error>(self, why: &str) -> Result<RawSubscriptionStatus, E> {
                Ok(RawSubscriptionStatus {
                    why: why.to_owned(),
                    ..RawSubscriptionStatus::default()
                })
            }
            fn visit_bool<E: Error>(self, _: bool) -> Result<RawSubscriptionStatus, E> {
                Ok(RawSubscriptionStatus::default())
            }
            fn visit_map<A: MapAccess<'de>>(
                self,
                mut map: A,
            ) -> Result<RawSubscriptionStatus, A::Error> {
                let mut fields = RawSubscriptionStatus::default();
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

impl<'de> Deserialize<'de> for RawSubscriptionOpened {
    fn deserialize<D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<RawSubscriptionOpened, D::Error> {
        RawSubscriptionStatus::deserialize(deserializer)
            .map(|RawSubscriptionStatus { revision, .. }| RawSubscriptionOpened { revision })
    }
}

impl<'de> Deserialize<'de> for RawSubscriptionClosed {
    fn deserialize<D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<RawSubscriptionClosed, D::Error> {
        let RawSubscriptionStatus { why, compacted, waited_ms, .. } =
            RawSubscriptionStatus::deserialize(deserializer)?;
        Ok(RawSubscriptionClosed { why, compacted, waited_ms })
    }
}
