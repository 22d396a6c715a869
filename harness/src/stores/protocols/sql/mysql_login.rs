//! The connection phase of MySQL's protocol: the greeting, TLS and the authentication plugins.

use mysql_common::auth::plugins::{AuthProc, ChallengeResponsePlugin, Context};
use mysql_common::constants::CapabilityFlags;
use mysql_common::crypto::der::{PubKeyFileType, pem_to_der};
use mysql_common::io::ParseBuf;
use mysql_common::packets::{
    AuthPlugin, AuthSwitchRequest, HandshakePacket, HandshakeResponse, SslRequest,
};
use mysql_common::proto::MySerialize;

use super::super::error::ProtocolError;
use super::super::transport::{BufferedTransport, REPLY_BYTES_MAX};
use super::super::{ProtocolSettings, ServerEndpoint};
use super::mysql::{ERROR_PACKET, MysqlConnection, OK_PACKET};

const MORE_DATA_PACKET: u8 = 0x01;
const SWITCH_PLUGIN_PACKET: u8 = 0xfe;
const PROTOCOL_VERSION: u8 = 10;
const UTF8MB4_GENERAL_CI: u8 = 45;
const NONCE_BYTES: usize = 20;

/// A login with a switch of plugins and a key exchange has four rounds.
const ROUNDS_MAX: usize = 6;

/// `CLIENT_FOUND_ROWS` makes an `UPDATE` count the rows that it matched, even if it changed none.
const CAPABILITIES: CapabilityFlags = CapabilityFlags::CLIENT_PROTOCOL_41
    .union(CapabilityFlags::CLIENT_LONG_PASSWORD)
    .union(CapabilityFlags::CLIENT_SECURE_CONNECTION)
    .union(CapabilityFlags::CLIENT_PLUGIN_AUTH)
    .union(CapabilityFlags::CLIENT_TRANSACTIONS)
    .union(CapabilityFlags::CLIENT_FOUND_ROWS);

/// The inputs of an authentication plugin.
#[derive(Clone, Copy)]
struct PluginContext<'a> {
    password: &'a [u8],
    nonce: &'a [u8],
    has_tls: bool,
}

impl Context for PluginContext<'_> {
    fn pass(&self) -> &[u8] {
        self.password
    }

    fn is_ipc_transport(&self) -> bool {
        false
    }

    fn is_tls_transport(&self) -> bool {
        self.has_tls
    }

    fn scramble(&self) -> &[u8] {
        self.nonce
    }

    fn server_key_pem(&self) -> Option<&[u8]> {
        None
    }
}

/// The exchange of one authentication plugin with the server.
struct PluginExchange<'a> {
    plugin: AuthProc,
    nonce: Vec<u8>,
    password: &'a [u8],
    settings: &'a ProtocolSettings,
}

impl<'a> PluginExchange<'a> {
    /// Returns the exchange and its first message.
    fn start(
        plugin: &AuthPlugin<'_>,
        nonce: &[u8],
        (settings, password): (&'a ProtocolSettings, &'a [u8]),
    ) -> Result<(PluginExchange<'a>, Vec<u8>), ProtocolError> {
        let is_supported = is_hashing_plugin(plugin)
            || matches!(plugin, AuthPlugin::Sha256Password | AuthPlugin::MysqlClearPassword);
        let procedure = AuthProc::init(plugin).ok().filter(|_| is_supported).ok_or_else(|| {
            let name = String::from_utf8_lossy(plugin.as_bytes());
            ProtocolError::misconfigured(
                format!("the user logs in with the plugin `{name}`, which Squall does not support"),
                "use a user with `caching_sha2_password` or `mysql_native_password`",
            )
        })?;
        let nonce = nonce[..nonce.len().min(NONCE_BYTES)].to_vec();
        let mut exchange = PluginExchange { plugin: procedure, nonce, password, settings };
        let first = exchange.answer(&exchange.nonce.clone())?.unwrap_or_default();
        Ok((exchange, first))
    }

    fn answer(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>, ProtocolError> {
        if challenge.len() > NONCE_BYTES && !is_well_formed_rsa_key(challenge) {
            return Err(ProtocolError::malformed("invalid public key"));
        }
        let (password, has_tls) = (self.password, self.settings.tls.is_some());
        let context = PluginContext { password, nonce: &self.nonce, has_tls };
        let response = self.plugin.run(context, challenge).map_err(ProtocolError::malformed)?;
        let is_cleartext =
            |data: &[u8]| !password.is_empty() && data.strip_suffix(&[0]) == Some(password);
        if response.data().is_some_and(is_cleartext) && !self.settings.may_send_cleartext() {
            return Err(ProtocolError::cleartext_refused());
        }
        Ok(response.data().map(<[u8]>::to_vec))
    }
}

fn is_hashing_plugin(plugin: &AuthPlugin<'_>) -> bool {
    matches!(plugin, AuthPlugin::MysqlNativePassword | AuthPlugin::CachingSha2Password)
}

/// Checks the lengths in a public key, because `mysql_common` indexes by them without a check.
fn is_well_formed_rsa_key(pem: &[u8]) -> bool {
    /// Splits a DER element into its contents and the bytes after it.
    fn element(der: &[u8]) -> Option<(&[u8], &[u8])> {
        match *der {
            [_, length @ 0..=0x7f, ref rest @ ..] | [_, 0x81, length, ref rest @ ..] => {
                rest.split_at_checked(length.into())
            }
            [_, 0x82, high, low, ref rest @ ..] => {
                rest.split_at_checked(u16::from_be_bytes([high, low]).into())
            }
            _ => None,
        }
    }
    let check = || {
        let (der, format) = pem_to_der(pem).ok()?;
        let mut fields = element(&der)?.0;
        if format == PubKeyFileType::Pkcs8 {
            let bits = element(element(fields)?.1)?.0;
            fields = element(bits.get(1..)?)?.0;
        }
        let (modulus, rest) = element(fields)?;
        let has_modulus = (128..=1_025).contains(&modulus.len()) && modulus[..2] != [0, 0];
        Some(has_modulus && element(rest)?.0.len() <= 8)
    };
    check() == Some(true)
}

fn serialize(packet: &impl MySerialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    packet.serialize(&mut bytes);
    bytes
}

impl MysqlConnection {
    pub(super) async fn connect(
        settings: &ProtocolSettings,
        endpoint: &ServerEndpoint,
    ) -> Result<MysqlConnection, ProtocolError> {
        let mut connection =
            MysqlConnection::new(BufferedTransport::connect(endpoint.address).await?);
        match connection.receive_packet().await? {
            ERROR_PACKET => return Err(connection.server_error()),
            PROTOCOL_VERSION => {}
            _ => return Err(ProtocolError::malformed("invalid greeting")),
        }
        let greeting = ParseBuf(&connection.packet).parse::<HandshakePacket<'_>>(());
        let greeting = greeting.map_err(ProtocolError::malformed)?.into_owned();
        let mut capabilities = CAPABILITIES;
        if let Some(tls) = &settings.tls {
            if !greeting.capabilities().contains(CapabilityFlags::CLIENT_SSL) {
                return Err(ProtocolError::no_tls());
            }
            capabilities |= CapabilityFlags::CLIENT_SSL;
            capabilities.set(CapabilityFlags::CLIENT_CONNECT_WITH_DB, settings.database.is_some());
            let request = SslRequest::new(capabilities, REPLY_BYTES_MAX as u32, UTF8MB4_GENERAL_CI);
            connection.send_packet(&serialize(&request)).await?;
            connection.transport = connection.transport.start_tls(tls, &endpoint.host).await?;
        }
        // The server switches to the user's plugin if this is another one.
        let plugin = greeting.auth_plugin().filter(is_hashing_plugin);
        let plugin = plugin.unwrap_or(AuthPlugin::MysqlNativePassword);
        let login = (settings, endpoint.credentials.password.as_deref().unwrap_or("").as_bytes());
        let (exchange, first) = PluginExchange::start(&plugin, &greeting.nonce(), login)?;
        let response = HandshakeResponse::new(
            Some(first),
            (8, 0, 0),
            Some(settings.user.as_deref().unwrap_or("root").as_bytes()),
            settings.database.as_deref().map(str::as_bytes),
            Some(plugin),
            capabilities,
            None,
            REPLY_BYTES_MAX as u32,
        );
        connection.send_packet(&serialize(&response)).await?;
        connection.authenticate(exchange).await?;
        Ok(connection)
    }

    async fn authenticate(
        &mut self,
        mut exchange: PluginExchange<'_>,
    ) -> Result<(), ProtocolError> {
        for _ in 0..ROUNDS_MAX {
            let answer = match self.receive_packet().await? {
                OK_PACKET => return Ok(()),
                ERROR_PACKET => return Err(self.server_error()),
                MORE_DATA_PACKET => exchange.answer(&self.packet[1..])?,
                SWITCH_PLUGIN_PACKET => {
                    let request = ParseBuf(&self.packet).parse::<AuthSwitchRequest<'_>>(());
                    let request = request.map_err(ProtocolError::malformed)?;
                    let login = (exchange.settings, exchange.password);
                    let first;
                    (exchange, first) = PluginExchange::start(
                        &request.auth_plugin(),
                        request.plugin_data(),
                        login,
                    )?;
                    Some(first)
                }
                _ => break,
            };
            if let Some(answer) = answer {
                self.send_packet(&answer).await?;
            }
        }
        Err(ProtocolError::malformed("unexpected packet during the login"))
    }
}
