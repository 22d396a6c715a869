//! Classifies the error responses of etcd's gateway: was the request definitely rejected, and can a
//! retry succeed?

use std::borrow::Cow;

use serde::Deserialize;
use squall_workloads::OperationError;

use super::super::http::HttpResponse;
use crate::stores::grpc_status;

/// The body of a gateway error response: a gRPC status code and etcd's message.
#[derive(Deserialize)]
struct GatewayError {
    code: u32,
    #[serde(default)]
    message: String,
}

/// Converts an error response to `(is_definite, error)`. `is_definite` is true if the request
/// certainly had no effect.
pub(super) fn parse_rejection(response: &HttpResponse) -> (bool, OperationError) {
    match parse_error(response) {
        Some(refusal) => (
            refusal.classify() != EtcdErrorClass::Indeterminate,
            OperationError::new(grpc_code_name(refusal.code), refusal.message),
        ),
        None => (
            false,
            OperationError::new(
                format!("http-{}", response.status),
                String::from_utf8_lossy(&response.body),
            ),
        ),
    }
}

/// Classifies an etcd error by whether the request may have taken effect and whether a retry can
/// help.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EtcdErrorClass {
    /// The request had no effect, and a retry may succeed.
    Temporary,
    /// The request had no effect, and a retry would fail too.
    Permanent,
    /// The request may have taken effect, or may still do so.
    Indeterminate,
}

/// Classifies an error response; a body that cannot be parsed is indeterminate.
pub(super) fn classify_error_response(response: &HttpResponse) -> EtcdErrorClass {
    parse_error(response).map_or(EtcdErrorClass::Indeterminate, |refusal| refusal.classify())
}

fn parse_error(response: &HttpResponse) -> Option<GatewayError> {
    serde_json::from_slice(&response.body).ok()
}

/// Prefix of etcd's own error messages; all others come from gRPC or the gateway.
const ETCD_ERROR_PREFIX: &str = "etcdserver: ";

/// Error messages which mean that the request had no effect and that a retry may succeed.
///
/// etcd returns them before proposing the request to Raft, or skips the request when applying it
/// (`api/v3rpc/interceptor.go`; `etcdserver/server.go`, `mayAddMember`, `mayRemoveMember`,
/// `mayPromote`; `ValidateConfigurationChange`).
const TEMPORARY_ERRORS: [&str; 13] = [
    "bad leader transferee",
    "can only promote a learner member",
    "can only promote a learner member which is in sync with leader",
    "member ID already exist",
    "member not found",
    "not capable",
    "not leader",
    "Peer URLs already exists",
    "re-configuration failed due to not enough started members",
    "rpc not supported for learner",
    "too many learner members in cluster",
    "too many requests",
    "unhealthy cluster",
];

/// Errors for requests that etcd always rejects.
const PERMANENT_ERRORS: [&str; 9] = [
    "duplicate key given in txn request",
    "given member URLs are invalid",
    "invalid auth token",
    "key is not provided",
    "permission denied",
    "request is too large",
    "too many operations in txn request",
    "user name is empty",
    "value is provided",
];

impl GatewayError {
    /// Decides whether the request may have taken effect, and whether a retry may succeed.
    ///
    /// It goes by etcd's message rather than the gRPC code: 3.6 changed some codes, and every
    /// release sends some errors as `UNKNOWN` (`api/v3rpc/util.go`, `togRPCError`).
    ///
    /// A message in neither [`TEMPORARY_ERRORS`] nor [`PERMANENT_ERRORS`] is indeterminate, because
    /// etcd may send it after proposing the request to Raft. Examples are timeouts,
    /// `leader changed` and `server stopped`. Even `mvcc: database space exceeded` is
    /// indeterminate: `quotaApplierV3.Put` writes first and returns it afterwards.
    fn classify(&self) -> EtcdErrorClass {
        match self.message.strip_prefix(ETCD_ERROR_PREFIX) {
            Some(message) if TEMPORARY_ERRORS.contains(&message) => EtcdErrorClass::Temporary,
            Some(message) if PERMANENT_ERRORS.contains(&message) => EtcdErrorClass::Permanent,
            Some(_) => EtcdErrorClass::Indeterminate,
            None => match grpc_code_name(self.code).as_ref() {
                "invalid-argument" | "permission-denied" | "unauthenticated" | "unimplemented" => {
                    EtcdErrorClass::Permanent
                }
                // This includes `context deadline exceeded`, which the proposal itself can return.
                _ => EtcdErrorClass::Indeterminate,
            },
        }
    }
}

/// Returns the name of a gRPC status code as an error kind. `UNKNOWN` becomes
/// `unknown-error`, so that it is not confused with an unknown outcome.
fn grpc_code_name(code: u32) -> Cow<'static, str> {
    match grpc_status::NAMES.get(code as usize) {
        Some(&"UNKNOWN") => "unknown-error".into(),
        Some(name) => name.to_lowercase().replace('_', "-").into(),
        None => format!("grpc-{code}").into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Error responses by release. Those of 3.4.23 and 3.5.1 were recorded; those of 3.6 are
    /// derived from its error table (`api/v3rpc/rpctypes/error.go`) and its gateway.
    const REPLIES: &[(EtcdErrorClass, u16, &str)] = &[
        // 3.4
        (
            EtcdErrorClass::Temporary,
            503,
            r#"{"error":"etcdserver: rpc not supported for learner","message":"etcdserver: rpc not supported for learner","code":14}"#,
        ),
        (
            EtcdErrorClass::Temporary,
            500,
            r#"{"error":"etcdserver: re-configuration failed due to not enough started members","message":"etcdserver: re-configuration failed due to not enough started members","code":2}"#,
        ),
        (
            EtcdErrorClass::Temporary,
            412,
            r#"{"error":"etcdserver: too many learner members in cluster","message":"etcdserver: too many learner members in cluster","code":9}"#,
        ),
        (
            EtcdErrorClass::Indeterminate,
            503,
            r#"{"error":"etcdserver: request timed out","message":"etcdserver: request timed out","code":14}"#,
        ),
        (
            EtcdErrorClass::Permanent,
            400,
            r#"{"error":"unexpected EOF","message":"unexpected EOF","code":3}"#,
        ),
        // 3.5
        (
            EtcdErrorClass::Temporary,
            503,
            r#"{"error":"etcdserver: rpc not supported for learner","code":14,"message":"etcdserver: rpc not supported for learner"}"#,
        ),
        (
            EtcdErrorClass::Temporary,
            503,
            r#"{"error":"etcdserver: unhealthy cluster","code":14,"message":"etcdserver: unhealthy cluster"}"#,
        ),
        (
            EtcdErrorClass::Temporary,
            404,
            r#"{"error":"etcdserver: member not found","code":5,"message":"etcdserver: member not found"}"#,
        ),
        // 3.6 and 3.7
        (
            EtcdErrorClass::Temporary,
            400,
            r#"{"code":9,"message":"etcdserver: rpc not supported for learner","details":[]}"#,
        ),
        (
            EtcdErrorClass::Temporary,
            400,
            r#"{"code":9,"message":"etcdserver: not capable","details":[]}"#,
        ),
        (
            EtcdErrorClass::Temporary,
            500,
            r#"{"code":2,"message":"etcdserver: too many requests","details":[]}"#,
        ),
        (
            EtcdErrorClass::Indeterminate,
            503,
            r#"{"code":14,"message":"etcdserver: leader changed","details":[]}"#,
        ),
        (
            EtcdErrorClass::Indeterminate,
            504,
            r#"{"code":4,"message":"context deadline exceeded","details":[]}"#,
        ),
    ];

    #[test]
    fn errors_are_classified_by_message_whatever_their_code() {
        for (expected, status, body) in REPLIES {
            let response = HttpResponse::new(*status, *body);
            assert_eq!(classify_error_response(&response), *expected, "{body}");
            assert_eq!(
                parse_rejection(&response).0,
                *expected != EtcdErrorClass::Indeterminate,
                "{body}"
            );
        }
    }
}
