//! Signs S3 requests with AWS Signature Version 4.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ring::hmac;

use crate::support::hash::sha256_hex;

const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Percent-encodes a path segment or a query value in the one way that the signature allows.
pub(super) fn encode(text: &str) -> String {
    utf8_percent_encode(text, ENCODED).to_string()
}

/// The signed parts of a request.
pub(super) struct CanonicalRequest<'a> {
    pub(super) method: &'a str,
    pub(super) path: &'a str,
    /// Encoded, and sorted by name.
    pub(super) query: &'a str,
    /// Sorted by their names, which are in lower case.
    pub(super) headers: &'a [(&'static str, String)],
    pub(super) body_hash: &'a str,
    /// The value of `x-amz-date`, such as `20130524T000000Z`.
    pub(super) time: &'a str,
}

impl CanonicalRequest<'_> {
    /// Returns the value of the `Authorization` header.
    pub(super) fn authorization(&self, region: &str, access_key: &str, secret_key: &str) -> String {
        let CanonicalRequest { method, path, query, headers, body_hash, time } = self;
        let names = headers.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(";");
        let lines: String =
            headers.iter().flat_map(|(name, value)| [name, ":", value, "\n"]).collect();
        let request = format!("{method}\n{path}\n{query}\n{lines}\n{names}\n{body_hash}");
        let scope = format!("{}/{region}/s3/aws4_request", &time[..8]);
        let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", sha256_hex(&request));
        let sign = |key: Vec<u8>, part: &str| {
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), part.as_bytes()).as_ref().to_vec()
        };
        let key = format!("AWS4{secret_key}").into_bytes();
        let signature = hex::encode(scope.split('/').chain([&*text]).fold(key, sign));
        format!(
            "AWS4-HMAC-SHA256 Credential={access_key}/{scope}, SignedHeaders={names}, \
             Signature={signature}"
        )
    }
}
