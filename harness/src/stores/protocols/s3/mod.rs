//! Runs the register workload on an S3 bucket: one object per register, conditional PUTs as
//! compare-and-set, and listings as reads.
//!
//! Conditions and listings speak of ETags, not values. No value is written to a key twice, so an
//! ETag identifies a value. The clients learn the ETags from the replies that they get.

mod connection;
mod signature;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use hyper::Method;
use md5::{Digest, Md5};
use squall_workloads::{
    BoxFuture, CONFLICT, ClientFunction, ClientOperation, ClientTransaction, ObservedValue,
    OperationArgument, StoreRequest, TransactionPurpose,
};

use self::connection::{BucketConnection, BucketRequest, BucketResponse};
use self::signature::encode;
use super::error::{ProtocolError, UNSUPPORTED};
use super::transport::ReplyMemory;
use super::{
    ObservedValues, ProtocolSettings, RequestAttempt, ServerConnection, ServerEndpoint,
    ServerFacts, SideEffect,
};
use crate::stores::transaction_steps::common_key_prefix;

/// The first page of a listing is this small so that most listings have several pages. Each further
/// page is four times as large, up to the limit of S3.
const FIRST_PAGE_KEYS: usize = 2;
const PAGE_KEYS_MAX: usize = 1_000;
const PAGES_MAX: usize = 1_000;

const NO_SUCH_KEY: &str = "NoSuchKey";

/// A host that names a bucket takes the bucket in the path for an object.
const PATH_STYLE_FIX: &str = "requests are path-style, so name the endpoint without the bucket, as \
    in `s3://s3.us-east-1.amazonaws.com/BUCKET`";

/// What the clients of a run know about the server and its objects.
#[derive(Default)]
pub(super) struct ObjectKnowledge(Mutex<KnownObjects>);

#[derive(Default)]
struct KnownObjects {
    /// For each object, the value that each of its ETags stands for.
    values: BTreeMap<String, BTreeMap<String, i64>>,
    /// Whether the server's ETags are something other than the MD5 of the body.
    has_opaque_etags: bool,
    /// Whether the probe has shown that both a PUT and a GET give the MD5 of the body.
    has_md5_etags: bool,
    missing_conditions: Option<String>,
    missing_listings: Option<String>,
    n_probes: u32,
}

impl ObjectKnowledge {
    fn lock(&self) -> MutexGuard<'_, KnownObjects> {
        self.0.lock().expect("no holder of this lock panics")
    }

    pub(super) fn missing_listings(&self) -> Option<String> {
        self.lock().missing_listings.clone()
    }

    pub(super) fn learn(&self, object: &str, etag: String, value: i64) {
        self.lock().values.entry(object.to_owned()).or_default().entry(etag).or_insert(value);
    }

    /// Returns the ETag of `value`, and whether no other ETag can stand for that value.
    fn etag_of(&self, object: &str, value: i64) -> Option<(String, bool)> {
        let (known, digest) = (self.lock(), md5_etag(value));
        let mut etags = known.values.get(object).into_iter().flatten();
        match etags.find(|(etag, known)| **known == value && **etag != digest) {
            Some((etag, _)) => Some((etag.clone(), false)),
            None => (!known.has_opaque_etags).then_some((digest, true)),
        }
    }
}

fn md5_etag(value: i64) -> String {
    hex::encode(Md5::digest(value.to_string()))
}

pub(super) struct S3Session {
    connection: BucketConnection,
    settings: Arc<ProtocolSettings>,
}

impl S3Session {
    pub(super) async fn connect(
        settings: Arc<ProtocolSettings>,
        endpoint: &ServerEndpoint,
    ) -> Result<S3Session, ProtocolError> {
        let connection = BucketConnection::connect(Arc::clone(&settings), endpoint).await?;
        Ok(S3Session { connection, settings })
    }

    fn objects(&self) -> &ObjectKnowledge {
        &self.settings.shared.objects
    }

    /// Returns the object's value and ETag.
    async fn get(
        &mut self,
        object: &str,
    ) -> Result<(ObservedValue, Option<String>), ProtocolError> {
        let request = BucketRequest { object: Some(object), ..BucketRequest::default() };
        let BucketResponse { body, etag, .. } = match self.connection.send(request).await?.success()
        {
            Err(error) if error.code == NO_SUCH_KEY => return Ok((ObservedValue::Nothing, None)),
            response => response?,
        };
        let mut value = ObservedValue::from_text(Some(&body));
        if let (ObservedValue::Number(number), Some(etag)) = (&value, &etag) {
            // A weak ETag is not an MD5 digest.
            let is_digest = self.objects().lock().has_md5_etags && !etag.starts_with("W/");
            if is_digest && !etag.eq_ignore_ascii_case(&hex::encode(Md5::digest(&body))) {
                value = ObservedValue::foreign(&format!("{number} with a wrong ETag"));
            } else {
                self.objects().learn(object, etag.clone(), *number);
            }
        }
        Ok((value, etag))
    }

    async fn put(
        &mut self,
        object: &str,
        value: i64,
        condition: Option<(&'static str, &str)>,
    ) -> Result<BucketResponse, ProtocolError> {
        // A listing may show the object before the reply arrives.
        self.objects().learn(object, md5_etag(value), value);
        let (object_name, body) = (Some(object), &*value.to_string());
        let request =
            BucketRequest { method: Method::PUT, object: object_name, query: "", condition, body };
        let response = self.connection.send(request).await?;
        if let Some(etag) = response.etag.clone().filter(|_| response.is_success()) {
            self.objects().learn(object, etag, value);
        }
        Ok(response)
    }

    async fn delete(&mut self, object: &str) -> Result<(), ProtocolError> {
        let request =
            BucketRequest { method: Method::DELETE, object: Some(object), ..Default::default() };
        match self.connection.send(request).await?.success() {
            Err(error) if error.code != NO_SUCH_KEY => Err(error),
            _ => Ok(()),
        }
    }

    async fn compare_and_set(
        &mut self,
        object: &str,
        expected: Option<i64>,
        new: i64,
    ) -> Result<(), ProtocolError> {
        if let Some(why) = self.objects().lock().missing_conditions.clone() {
            return Err(ProtocolError::rejected(UNSUPPORTED, why));
        }
        let (header, value, compares_values) = match expected {
            None => ("if-none-match", "*".to_owned(), true),
            Some(expected) => {
                let (etag, is_only) =
                    self.objects().etag_of(object, expected).ok_or_else(|| {
                        ProtocolError::rejected(
                            CONFLICT,
                            "no client has seen the expected value's ETag",
                        )
                    })?;
                ("if-match", format!("\"{etag}\""), is_only)
            }
        };
        let response = self.put(object, new, Some((header, &value))).await?;
        match (response.status, response.success()) {
            (_, Ok(_)) => Ok(()),
            (412, _) if compares_values => Err(ProtocolError::mismatch(None)),
            (404, Err(error)) if error.code == NO_SUCH_KEY && expected.is_some() => {
                Err(ProtocolError::mismatch(None))
            }
            (_, Err(error)) => Err(error),
        }
    }

    async fn run_operation(&mut self, operation: &ClientOperation) -> ObservedValues {
        let object = &*format!("{}{}", self.settings.key_prefix(), operation.key);
        match (operation.f, operation.argument) {
            (ClientFunction::Read, _) => return Ok(vec![self.get(object).await?.0]),
            (ClientFunction::Write, OperationArgument::None) => self.delete(object).await?,
            (ClientFunction::Write, OperationArgument::Value(value)) => {
                self.put(object, value, None).await?.success()?;
            }
            (ClientFunction::Cas, OperationArgument::Pair(expected, new)) => {
                self.compare_and_set(object, expected, new).await?;
            }
            _ => return Err(ProtocolError::rejected(UNSUPPORTED, "S3 has only registers")),
        }
        Ok(Vec::new())
    }

    /// Returns the ETag of every object whose name starts with `prefix`. It reads all pages, and so
    /// does not rely on their order.
    async fn list(&mut self, prefix: &str) -> Result<BTreeMap<String, String>, ProtocolError> {
        let (mut etags, mut start, mut n_keys) = (BTreeMap::new(), String::new(), FIRST_PAGE_KEYS);
        let mut memory = ReplyMemory::default();
        for _ in 0..PAGES_MAX {
            let query = &*format!("{start}list-type=2&max-keys={n_keys}&prefix={}", encode(prefix));
            let page = self.connection.send(BucketRequest { query, ..Default::default() }).await?;
            let page = page.success().map_err(|error| match &*error.code {
                NO_SUCH_KEY => error.with_fix(PATH_STYLE_FIX),
                _ => error,
            })?;
            let invalid = || ProtocolError::malformed("the reply is not a listing");
            let (mut key, mut etag, mut is_truncated, mut token) = (None, None, None, None);
            for (path, text) in page.xml_elements().ok_or_else(invalid)? {
                match path.split_once('/').map_or("", |(_, inner)| inner) {
                    "Contents/Key" => key = Some(text),
                    "Contents/ETag" => etag = Some(text.trim_matches('"').to_owned()),
                    "Contents" => {
                        let etag = etag.take().unwrap_or_default();
                        let key: String = key.take().ok_or_else(invalid)?;
                        memory.add(2, key.len() + etag.len())?;
                        etags.entry(key).or_insert(etag);
                    }
                    "IsTruncated" => is_truncated = text.trim().parse::<bool>().ok(),
                    "NextContinuationToken" => token = Some(text),
                    _ => {}
                }
            }
            if !is_truncated.ok_or_else(invalid)? {
                return Ok(etags);
            }
            start = format!("continuation-token={}&", encode(&token.ok_or_else(invalid)?));
            n_keys = PAGE_KEYS_MAX.min(4 * n_keys);
        }
        Err(ProtocolError::malformed("the listing does not end"))
    }

    async fn read_by_listing(&mut self, listing: &ClientTransaction) -> ObservedValues {
        let prefix = self.settings.key_prefix();
        let etags = self.list(&format!("{prefix}{}", common_key_prefix(listing))).await?;
        let known = self.objects().lock();
        let value = |object: String| {
            let Some(etag) = etags.get(&object) else { return Ok(ObservedValue::Nothing) };
            let value = known.values.get(&object).and_then(|values| values.get(etag));
            let is_digest = etag.len() == 32 && etag.bytes().all(|it| it.is_ascii_hexdigit());
            match value {
                Some(value) => Ok(ObservedValue::Number(*value)),
                // The digest of every value is known before the value is sent.
                None if is_digest && !known.has_opaque_etags => {
                    Ok(ObservedValue::foreign(&format!("an object with the ETag {etag}")))
                }
                None => Err(ProtocolError::rejected(CONFLICT, "no client has seen a listed ETag")),
            }
        };
        listing.micro_ops().iter().map(|step| value(format!("{prefix}{}", step.key()))).collect()
    }

    /// Returns why conditional PUTs cannot be tested. `object` must hold the value 0.
    async fn probe_conditions(&mut self, object: &str) -> Result<Option<String>, ProtocolError> {
        let Some((etag, _)) = self.objects().etag_of(object, 0) else {
            return Ok(Some("the server sends no ETag".into()));
        };
        let (right, wrong) = (format!("\"{etag}\""), format!("\"{}\"", md5_etag(-1)));
        for (header, value, holds) in
            [("if-none-match", "*", false), ("if-match", &wrong, false), ("if-match", &right, true)]
        {
            let response = self.put(object, 1, Some((header, value))).await?;
            match (response.status, holds) {
                (200, true) | (409 | 412, false) => {}
                (200, false) => return Ok(Some(format!("the server ignores `{header}` in a PUT"))),
                (400..=499 | 501, _) => {
                    let error = response.to_error();
                    return Ok(Some(format!("the server refuses `{header}` in a PUT: {error}")));
                }
                _ => return Err(response.to_error()),
            }
        }
        Ok(None)
    }

    /// A default retention of Object Lock applies to every version that the run writes.
    async fn inspect_bucket(&mut self) -> Result<ServerFacts, ProtocolError> {
        let Some(terms) = self.settings.live.clone() else { return Ok(ServerFacts::default()) };
        let request = BucketRequest { query: "object-lock=", ..BucketRequest::default() };
        let response = self.connection.send(request).await?;
        let mut elements = response.xml_elements().into_iter().flatten();
        let is_locked = elements.any(|(path, _)| path.ends_with("DefaultRetention/Mode"));
        let cause = "the bucket has a default retention, so Object Lock would keep every version \
                     that the run writes";
        let refusal = terms.refuse(SideEffect::Retention, cause.into(), "use another bucket");
        Ok(ServerFacts { refusal: refusal.filter(|_| is_locked), ..ServerFacts::default() })
    }

    /// Deletes as many objects as the server allows, so that a retry has fewer left.
    async fn delete_objects_of_run(&mut self) -> Result<(), ProtocolError> {
        let (prefix, mut result) = (self.settings.key_prefix(), Ok(()));
        for object in self.list(&prefix).await?.keys().filter(|it| it.starts_with(&prefix)) {
            match self.delete(object).await {
                Err(error) if error.breaks_connection || error.fix.is_some() => return Err(error),
                deleted => result = result.and(deleted),
            }
        }
        result
    }

    async fn try_writes(&mut self) -> Result<(), ProtocolError> {
        let is_own_server = self.settings.run_id.is_none();
        if is_own_server {
            // The bucket may exist, and the next request shows whether it does.
            self.connection
                .send(BucketRequest { method: Method::PUT, ..Default::default() })
                .await?;
        }
        // A request from an earlier try may still arrive, so each try has its own object.
        let n_probes = self.objects().lock().n_probes + 1;
        self.objects().lock().n_probes = n_probes;
        let object = &*format!("{}probe-{n_probes}", self.settings.key_prefix());
        let etag = self.put(object, 0, None).await?.success()?.etag;
        self.settings.record_created_data();
        self.objects().lock().has_opaque_etags = etag != Some(md5_etag(0));
        self.objects().lock().has_md5_etags = false;
        let read = self.get(object).await?.1;
        self.objects().lock().has_md5_etags = etag == Some(md5_etag(0)) && read == etag;
        let missing_listings = match self.list(object).await {
            Ok(etags) if etags.get(object).is_some_and(|listed| Some(listed) != etag.as_ref()) => {
                Some("a listing and a PUT give different ETags".to_owned())
            }
            Ok(_) => None,
            Err(error)
                if is_own_server && (error.is_definite || error.code == "NotImplemented") =>
            {
                Some(error.to_string())
            }
            // The clean-up after a live run needs listings.
            Err(error) => return self.delete(object).await.and(Err(error)),
        };
        let missing_conditions = self.probe_conditions(object).await?;
        self.delete(object).await?;
        let mut known = self.objects().lock();
        (known.missing_conditions, known.missing_listings) = (missing_conditions, missing_listings);
        Ok(())
    }
}

impl ServerConnection for S3Session {
    fn is_idle(&mut self) -> bool {
        self.connection.is_open()
    }

    fn perform<'a>(
        &'a mut self,
        attempt: &'a mut RequestAttempt<'_>,
    ) -> BoxFuture<'a, ObservedValues> {
        attempt.is_committing = true;
        Box::pin(async move {
            match attempt.request {
                StoreRequest::Operation(operation) => self.run_operation(operation).await,
                StoreRequest::Transaction(it) if *it.purpose() == TransactionPurpose::Listing => {
                    self.read_by_listing(it).await
                }
                StoreRequest::Transaction(_) => {
                    Err(ProtocolError::rejected(UNSUPPORTED, "S3 has no transactions"))
                }
            }
        })
    }

    fn inspect(&mut self) -> BoxFuture<'_, Result<ServerFacts, ProtocolError>> {
        Box::pin(self.inspect_bucket())
    }

    fn set_up(&mut self) -> BoxFuture<'_, Result<(), ProtocolError>> {
        Box::pin(self.try_writes())
    }

    fn clean_up(&mut self) -> BoxFuture<'_, Result<(), ProtocolError>> {
        Box::pin(self.delete_objects_of_run())
    }
}
