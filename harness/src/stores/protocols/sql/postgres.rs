//! PostgreSQL's wire protocol: the login, and simple queries.
//!
//! Simple queries need no state on the server, so they also work through a connection pooler.

use std::io;

use fallible_iterator::FallibleIterator;
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{
    ChannelBinding, SCRAM_SHA_256, SCRAM_SHA_256_PLUS, ScramSha256,
};
use postgres_protocol::message::backend::{DataRowBody, ErrorFields, Message};
use postgres_protocol::message::frontend;
use squall_checker::history::mark::REFUSED;

use super::super::error::{ProtocolError, UNSUPPORTED};
use super::super::transport::{BufferedTransport, check_reply_size};
use super::super::{ProtocolSettings, ServerEndpoint};
use super::{DATABASE_FIX, PRIVILEGE_FIX, SqlReply, conflict};
use crate::support::server_url::WireProtocol;

pub(super) struct PostgresConnection {
    pub(super) transport: BufferedTransport,
    pub(super) is_in_transaction: bool,
}

/// The fields of an error or a notice.
#[derive(Default)]
struct PostgresReport {
    severity: String,
    code: String,
    message: String,
}

impl PostgresReport {
    fn parse(mut fields: ErrorFields<'_>) -> Result<PostgresReport, ProtocolError> {
        let mut report = PostgresReport::default();
        while let Some(field) = fields.next().map_err(ProtocolError::malformed)? {
            let value = String::from_utf8_lossy(field.value_bytes()).into_owned();
            match field.type_() {
                // `V` follows `S`, and is not translated.
                b'S' | b'V' => report.severity = value,
                b'C' => report.code = value,
                b'M' => report.message = value,
                _ => {}
            }
        }
        Ok(report)
    }

    /// Classifies an error. The codes are those of appendix A of the PostgreSQL manual. An error
    /// that is not listed may come after the commit, or from a proxy that lost its server; examples
    /// are 40003 (`statement_completion_unknown`) and the classes 08, 53, 57, 58 and XX.
    fn into_error(self) -> ProtocolError {
        let text = format!("{}: {}", self.code, self.message);
        let refused = |text| ProtocolError::rejected(REFUSED, text);
        let error = match (&*self.code, self.code.get(..2).unwrap_or_default()) {
            // YugabyteDB's "Operation expired" can answer a commit that succeeds (issue 5228 of
            // yugabyte-db), and a proxy may hide which product answers.
            ("40001", _) if text.contains("expired") => conflict(text).not_definite(),
            // Manual, "Serialization Failure Handling": after `serialization_failure` and
            // `deadlock_detected` the whole transaction has been rolled back.
            ("40001" | "40P01", _) => conflict(text),
            // Manual, `lock_timeout`: the statement is aborted while it waits
            // (`lock_not_available`).
            ("55P03", _) => conflict(text),
            // Manual, "Constraints": a violation is raised before the commit, even if deferred.
            (_, "23") => conflict(text),
            // Manual, "Hot Standby": a standby refuses writes (`read_only_sql_transaction`) and
            // `read write` or `serializable` (`feature_not_supported`).
            ("25006", _) => ProtocolError::replica(text),
            ("0A000", _) if text.contains("recovery") || text.contains("standby") => {
                ProtocolError::replica(text)
            }
            // Manual, "The Path of a Query": syntax, names and privileges are checked before a
            // statement runs (`insufficient_privilege`, `invalid_schema_name`, and all of class
            // 42).
            ("42501" | "3F000", _) => refused(text).with_fix(PRIVILEGE_FIX),
            // A new table may not have reached this node yet.
            ("42P01", _) => refused(text),
            ("0A000" | "42601" | "42704" | "42883", _) => {
                ProtocolError::rejected(UNSUPPORTED, text)
            }
            (_, "42") => refused(text),
            _ => ProtocolError::ambiguous(text),
        };
        error.with_code(self.code)
    }

    fn into_login_error(self) -> ProtocolError {
        let error = ProtocolError::rejected(REFUSED, format!("{}: {}", self.code, self.message));
        let mentions = |words: &[&str]| words.iter().any(|word| self.message.contains(word));
        match &*self.code {
            "28000" if mentions(&["pg_hba.conf", "SSL", "insecure"]) => error.with_fix(
                "if the server requires TLS, set `tls=verify`; otherwise allow this user and host \
                 in `pg_hba.conf`",
            ),
            "28000" | "28P01" => error.with_login_fix(WireProtocol::Postgres),
            "3D000" => error.with_fix(DATABASE_FIX),
            "42501" => error.with_fix("grant this user the privilege `CONNECT` on the database"),
            // PgBouncer has one code for all of its errors.
            "08P01" if mentions(&["authentication"]) => {
                error.with_login_fix(WireProtocol::Postgres)
            }
            "08P01" if mentions(&["no such database"]) => error.with_fix(DATABASE_FIX),
            _ => error,
        }
    }
}

impl PostgresConnection {
    pub(super) async fn connect(
        settings: &ProtocolSettings,
        endpoint: &ServerEndpoint,
    ) -> Result<PostgresConnection, ProtocolError> {
        let mut transport = BufferedTransport::connect(endpoint.address).await?;
        if let Some(tls) = &settings.tls {
            frontend::ssl_request(&mut transport.output);
            transport.send().await?;
            transport.receive().await?;
            match transport.input.split_to(1)[0] {
                b'S' => transport = transport.start_tls(tls, &endpoint.host).await?,
                b'N' => return Err(ProtocolError::no_tls()),
                _ => return Err(ProtocolError::malformed("invalid answer to the request for TLS")),
            }
        }
        let mut connection = PostgresConnection { transport, is_in_transaction: false };
        connection.log_in(settings, endpoint.credentials.password.as_deref()).await?;
        Ok(connection)
    }

    async fn log_in(
        &mut self,
        settings: &ProtocolSettings,
        password: Option<&str>,
    ) -> Result<(), ProtocolError> {
        let user = settings.user.as_deref().unwrap_or("postgres");
        let database = settings.database.as_deref().unwrap_or("postgres");
        let parameters = [("user", user), ("database", database), ("application_name", "squall")];
        frontend::startup_message(parameters, &mut self.transport.output)?;
        let password = || {
            let error = ProtocolError::rejected(REFUSED, "the server asks for a password");
            password.map(str::as_bytes).ok_or_else(|| error.with_login_fix(WireProtocol::Postgres))
        };
        let (mut scram, malformed) = (None, ProtocolError::malformed);
        let mut must_bind = settings.binds_channel;
        let unbound = || {
            let fix = "set `tls=verify` and use a SCRAM password, or remove `channel_binding`";
            ProtocolError::misconfigured("this connection has no channel binding", fix)
        };
        loop {
            if !self.transport.output.is_empty() {
                self.transport.send().await?;
            }
            let message = self.next_message().await?;
            let output = &mut self.transport.output;
            match (message, &mut scram) {
                (Message::ErrorResponse(body), _) => {
                    return Err(PostgresReport::parse(body.fields())?.into_login_error());
                }
                (Message::AuthenticationSasl(body), None) if must_bind => {
                    let is_offered = body.mechanisms().any(|it| Ok(it == SCRAM_SHA_256_PLUS))?;
                    let hash = self.transport.certificate_hash.take().filter(|_| is_offered);
                    let binding = ChannelBinding::tls_server_end_point(hash.ok_or_else(unbound)?);
                    let exchange = ScramSha256::new(password()?, binding);
                    frontend::sasl_initial_response(
                        SCRAM_SHA_256_PLUS,
                        exchange.message(),
                        output,
                    )?;
                    scram = Some((exchange, false));
                }
                (
                    Message::AuthenticationSaslContinue(body),
                    Some((exchange, is_answered @ false)),
                ) => {
                    exchange.update(body.data()).map_err(malformed)?;
                    frontend::sasl_response(exchange.message(), output)?;
                    *is_answered = true;
                }
                (Message::AuthenticationSaslFinal(body), Some((exchange, true))) => {
                    exchange.finish(body.data()).map_err(malformed)?;
                    (scram, must_bind) = (None, false);
                }
                _ if must_bind => return Err(unbound()),
                (Message::AuthenticationCleartextPassword, _) if !settings.may_send_cleartext() => {
                    return Err(ProtocolError::cleartext_refused());
                }
                (Message::AuthenticationCleartextPassword, _) => {
                    frontend::password_message(password()?, output)?;
                }
                (Message::AuthenticationMd5Password(body), _) => {
                    let hash = md5_hash(user.as_bytes(), password()?, body.salt());
                    frontend::password_message(hash.as_bytes(), output)?;
                }
                (Message::AuthenticationSasl(_), None) => {
                    let exchange = ScramSha256::new(password()?, ChannelBinding::unsupported());
                    frontend::sasl_initial_response(SCRAM_SHA_256, exchange.message(), output)?;
                    scram = Some((exchange, false));
                }
                (Message::ReadyForQuery(_), None) => return Ok(()),
                (Message::AuthenticationOk | Message::BackendKeyData(_), None)
                | (Message::ParameterStatus(_) | Message::NoticeResponse(_), _) => {}
                (Message::AuthenticationGss | Message::AuthenticationSspi, _) => {
                    return Err(ProtocolError::misconfigured(
                        "the server asks for a Kerberos login, which Squall does not support",
                        "use a user with a password or a client certificate",
                    ));
                }
                _ => return Err(ProtocolError::malformed("unexpected message during the login")),
            }
        }
    }

    async fn next_message(&mut self) -> Result<Message, ProtocolError> {
        loop {
            // The codec reserves as much memory as the header announces.
            if let Some(&[_, a, b, c, d]) = self.transport.input.first_chunk() {
                check_reply_size(u32::from_be_bytes([a, b, c, d]) as usize)?;
            }
            match Message::parse(&mut self.transport.input).map_err(ProtocolError::malformed)? {
                Some(message) => return Ok(message),
                None => self.transport.receive().await?,
            }
        }
    }

    /// Runs one or more statements. The server skips those that follow an error.
    pub(super) async fn query(&mut self, sql: &str) -> Result<SqlReply, ProtocolError> {
        frontend::query(sql, &mut self.transport.output)?;
        self.transport.send().await?;
        let (mut reply, mut error, mut warning) = (SqlReply::default(), None, None);
        let (mut has_committed, mut has_rolled_back) = (false, false);
        loop {
            let message = self.next_message().await.map_err(|lost| match error.take() {
                Some(fatal) => ProtocolError::not_definite(fatal).breaking_connection(),
                None => lost,
            });
            match message? {
                Message::DataRow(body) => {
                    let row = parse_row(&body).map_err(ProtocolError::malformed)?;
                    self.transport.memory.add(row.len() + 2, 0)?;
                    reply.rows.push(row);
                }
                Message::CommandComplete(body) => {
                    match body.tag().map_err(ProtocolError::malformed)? {
                        "COMMIT" => has_committed = true,
                        "ROLLBACK" => has_rolled_back = true,
                        tag => {
                            let count = tag.rsplit(' ').next().and_then(|count| count.parse().ok());
                            reply.n_affected = count.unwrap_or(reply.n_affected);
                        }
                    }
                }
                Message::ErrorResponse(body) => {
                    error = Some(PostgresReport::parse(body.fields())?.into_error());
                }
                Message::NoticeResponse(body) => {
                    let notice = PostgresReport::parse(body.fields())?;
                    warning = warning.or((notice.severity == "WARNING").then_some(notice.message));
                }
                Message::ReadyForQuery(body) => {
                    self.is_in_transaction = body.status() != b'I';
                    break;
                }
                Message::RowDescription(_)
                | Message::EmptyQueryResponse
                | Message::ParameterStatus(_)
                | Message::NotificationResponse(_) => {}
                _ => return Err(ProtocolError::malformed("unexpected message in a reply")),
            }
        }
        match (error, warning) {
            (Some(error), _) if has_committed => Err(error.not_definite()),
            (Some(error), _) => Err(error),
            _ if !sql.ends_with("commit") => Ok(reply),
            // Manual, `COMMIT`: a transaction that has failed is rolled back, without an error.
            _ if has_rolled_back => {
                Err(conflict("the server answered COMMIT with ROLLBACK".into()))
            }
            // `SyncRepWaitForLSN` in syncrep.c: if the wait for a standby is cancelled, the commit
            // succeeds with a warning, but a failover may undo it.
            (None, Some(warning)) => Err(ProtocolError::ambiguous(format!("warning: {warning}"))),
            _ if has_committed => Ok(reply),
            _ => Err(ProtocolError::malformed("the server did not confirm the commit")),
        }
    }
}

fn parse_row(body: &DataRowBody) -> io::Result<Vec<Option<String>>> {
    let text = |range| String::from_utf8_lossy(&body.buffer()[range]).into_owned();
    body.ranges().map(|range| Ok(range.map(text))).collect()
}
