//! MySQL's wire protocol: packets, and queries in the text protocol.

use mysql_common::constants::{CapabilityFlags, StatusFlags};
use mysql_common::io::ParseBuf;
use mysql_common::packets::ErrPacket;
use mysql_common::proto::codec::PacketCodec;
use squall_checker::history::mark::REFUSED;

use super::super::error::{ProtocolError, UNSUPPORTED};
use super::super::transport::{BufferedTransport, REPLY_BYTES_MAX};
use super::{DATABASE_FIX, PRIVILEGE_FIX, SqlReply, conflict};
use crate::support::server_url::WireProtocol;

/// `ER_DUP_ENTRY`.
pub(super) const DUPLICATE_KEY: &str = "1062";

pub(super) const OK_PACKET: u8 = 0x00;
pub(super) const ERROR_PACKET: u8 = 0xff;
const EOF_PACKET: u8 = 0xfe;
const NULL_VALUE: u8 = 0xfb;
const COM_QUERY: u8 = 0x03;

/// MySQL allows 4,096 columns.
const COLUMNS_MAX: u64 = 4_096;

pub(super) struct MysqlConnection {
    pub(super) transport: BufferedTransport,
    pub(super) codec: PacketCodec,
    /// The last packet that was received.
    pub(super) packet: Vec<u8>,
    /// An error does not update this, so a client that had a transaction rolls back.
    pub(super) is_in_transaction: bool,
}

/// Classifies the error of a statement that runs inside a transaction or commits by itself. The
/// names are those of MySQL's "Server Error Message Reference". An error that is not listed may
/// come after the commit, such as 1180 (`ER_ERROR_DURING_COMMIT`) or 2013 from a proxy.
fn classify(code: u16, message: &str) -> ProtocolError {
    let text = format!("{code}: {message}");
    let refused = |text| ProtocolError::rejected(REFUSED, text);
    let error = match code {
        // "InnoDB Error Handling": a deadlock (1213) rolls back the transaction. A lock wait
        // timeout (1205) and a duplicate key (1062) roll back the statement.
        1213 | 1205 | 1062 => conflict(text),
        // MariaDB's `innodb_snapshot_isolation`: `ER_CHECKREAD` rolls back the transaction.
        1020 => conflict(text),
        // `ER_TRANSACTION_ROLLBACK_DURING_COMMIT`: Group Replication found a conflict.
        3101 => conflict(text),
        // `ER_OPTION_PREVENTS_STATEMENT`, `ER_CANT_EXECUTE_IN_READ_ONLY_TRANSACTION` and
        // `ER_READ_ONLY_MODE` refuse the statement.
        1290 | 1792 | 1836 => ProtocolError::replica(text),
        // Galera's "Primary Component": a node outside it refuses with `ER_UNKNOWN_COM_ERROR`.
        1047 => refused(text),
        // The remaining errors come from the login, or from checks before a statement runs.
        1044 => refused(text).with_fix("name a database that exists and that this user may use"),
        1142 | 1143 => refused(text).with_fix(PRIVILEGE_FIX),
        1045 | 1698 => refused(text).with_login_fix(WireProtocol::Mysql),
        1046 | 1049 => refused(text).with_fix(DATABASE_FIX),
        1130 => refused(text).with_fix("create a user that may connect from this host"),
        3159 => refused(text).with_fix("the server requires TLS; set `tls=verify`"),
        1146 => refused(text),
        // A syntax error, `ER_NOT_SUPPORTED_YET`, and an unknown function.
        1064 | 1235 | 1305 => ProtocolError::rejected(UNSUPPORTED, text),
        _ if message.contains("unsupported") => {
            ProtocolError::rejected(UNSUPPORTED, text).not_definite()
        }
        _ => ProtocolError::ambiguous(text),
    };
    error.with_code(code.to_string())
}

/// Reclassifies the error of a `COMMIT`. Only 1213 and 3101 say that the whole transaction was
/// rolled back.
pub(super) fn at_commit(error: ProtocolError) -> ProtocolError {
    if ["1213", "3101"].contains(&&*error.code) { error } else { error.not_definite() }
}

fn malformed(what: &str) -> ProtocolError {
    ProtocolError::malformed(format!("invalid {what} packet"))
}

impl MysqlConnection {
    pub(super) fn new(transport: BufferedTransport) -> MysqlConnection {
        let mut codec = PacketCodec::default();
        codec.max_allowed_packet = REPLY_BYTES_MAX;
        MysqlConnection { transport, codec, packet: Vec::new(), is_in_transaction: false }
    }

    pub(super) async fn send_packet(&mut self, mut packet: &[u8]) -> Result<(), ProtocolError> {
        let output = &mut self.transport.output;
        self.codec.encode(&mut packet, output).map_err(ProtocolError::malformed)?;
        self.transport.send().await
    }

    /// Reads the next packet into `packet`, and returns its first byte.
    pub(super) async fn receive_packet(&mut self) -> Result<u8, ProtocolError> {
        self.packet.clear();
        loop {
            let is_complete = self.codec.decode(&mut self.transport.input, &mut self.packet);
            if is_complete.map_err(ProtocolError::malformed)? {
                return self.packet.first().copied().ok_or_else(|| malformed("empty"));
            }
            self.transport.receive().await?;
        }
    }

    /// Converts the last packet, which is an error packet.
    pub(super) fn server_error(&self) -> ProtocolError {
        // An error before the login has no SQLSTATE.
        let mut capabilities = CapabilityFlags::empty();
        capabilities.set(CapabilityFlags::CLIENT_PROTOCOL_41, self.packet.get(3) == Some(&b'#'));
        match ParseBuf(&self.packet).parse(capabilities) {
            Ok(ErrPacket::Error(error)) => classify(error.error_code(), &error.message_str()),
            _ => malformed("error"),
        }
    }

    fn is_eof_packet(&self) -> bool {
        self.packet.len() == 5 && self.packet[0] == EOF_PACKET
    }

    fn set_status(&mut self, flags: u16) {
        let status = StatusFlags::from_bits_truncate(flags);
        self.is_in_transaction = status.contains(StatusFlags::SERVER_STATUS_IN_TRANS);
    }

    /// Runs one statement.
    pub(super) async fn query(&mut self, sql: &str) -> Result<SqlReply, ProtocolError> {
        self.codec.reset_seq_id();
        self.send_packet(&[&[COM_QUERY], sql.as_bytes()].concat()).await?;
        match self.receive_packet().await? {
            ERROR_PACKET => Err(self.server_error()),
            OK_PACKET => {
                let (n_affected, status) = parse_ok(&self.packet).ok_or_else(|| malformed("OK"))?;
                self.set_status(status);
                Ok(SqlReply { rows: Vec::new(), n_affected })
            }
            _ => self.receive_rows().await,
        }
    }

    async fn receive_rows(&mut self) -> Result<SqlReply, ProtocolError> {
        let n_columns = ParseBuf(&self.packet).checked_eat_lenenc_int();
        let n_columns = n_columns.filter(|count| (1..=COLUMNS_MAX).contains(count));
        let n_columns = n_columns.ok_or_else(|| malformed("result"))?;
        for _ in 0..=n_columns {
            if self.receive_packet().await? == ERROR_PACKET {
                return Err(self.server_error());
            }
        }
        if !self.is_eof_packet() {
            return Err(malformed("column"));
        }
        let mut reply = SqlReply::default();
        loop {
            if self.receive_packet().await? == ERROR_PACKET {
                return Err(self.server_error());
            }
            if self.is_eof_packet() {
                self.set_status(u16::from_le_bytes([self.packet[3], self.packet[4]]));
                return Ok(reply);
            }
            self.transport.memory.add(n_columns as usize + 2, 0)?;
            reply.rows.push(parse_row(&self.packet, n_columns).ok_or_else(|| malformed("row"))?);
        }
    }
}

/// Returns the number of affected rows and the status flags.
fn parse_ok(packet: &[u8]) -> Option<(u64, u16)> {
    let mut fields = ParseBuf(packet.get(1..)?);
    let n_affected = fields.checked_eat_lenenc_int()?;
    fields.checked_eat_lenenc_int()?;
    Some((n_affected, fields.checked_eat_u16_le()?))
}

fn parse_row(packet: &[u8], n_columns: u64) -> Option<Vec<Option<String>>> {
    let mut fields = ParseBuf(packet);
    let value = |_| match fields.0.first()? {
        &NULL_VALUE => fields.checked_skip(1).then_some(None),
        _ => Some(Some(String::from_utf8_lossy(fields.checked_eat_lenenc_str()?).into_owned())),
    };
    (0..n_columns).map(value).collect::<Option<_>>().filter(|_| fields.is_empty())
}
