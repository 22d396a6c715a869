//! TLS for the built-in clients.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::crypto::{self, WebPkiSupportedAlgorithms};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::{
    self, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
};

use super::error::ProtocolError;
use super::transport::ByteStream;

/// The PEM files of a TLS client.
#[derive(Debug, Default)]
pub(in crate::systems) struct TlsFiles {
    /// The authorities to trust instead of the system's.
    pub(in crate::systems) ca: Option<PathBuf>,
    /// The client's certificate and its key.
    pub(in crate::systems) identity: Option<(PathBuf, PathBuf)>,
}

pub(in crate::systems) struct TlsSettings {
    files: TlsFiles,
    connector: OnceLock<Result<TlsConnector, String>>,
    /// Whether the server's certificate is checked.
    pub(super) is_verified: bool,
}

fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let read = CertificateDer::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    match read {
        Ok(certificates) if !certificates.is_empty() => Ok(certificates),
        Ok(_) => Err(format!("{} has no certificate in PEM format", path.display())),
        Err(error) => Err(format!("cannot read the certificate {}: {error}", path.display())),
    }
}

impl TlsSettings {
    /// The files are read at the first handshake.
    pub(in crate::systems) fn new(files: TlsFiles, is_verified: bool) -> TlsSettings {
        TlsSettings { files, connector: OnceLock::new(), is_verified }
    }

    fn load(&self) -> Result<TlsConnector, String> {
        let TlsSettings { ref files, is_verified, .. } = *self;
        #[allow(
            deprecated,
            reason = "it lacks post-quantum ciphers, but `aws-lc` is slow to build"
        )]
        let provider = Arc::new(crypto::ring::default_provider());
        let algorithms = provider.signature_verification_algorithms;
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?;
        let builder = if is_verified {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(match &files.ca {
                Some(path) => read_certificates(path)?,
                None => rustls_native_certs::load_native_certs().certs,
            });
            builder.with_root_certificates(roots)
        } else {
            builder
                .dangerous()
                .with_custom_certificate_verifier(Arc::new(AnyCertificate(algorithms)))
        };
        let config = match &files.identity {
            None => builder.with_no_client_auth(),
            Some((certificate, path)) => {
                let wrong = |why: String| format!("cannot use the key {}: {why}", path.display());
                let key = PrivateKeyDer::from_pem_file(path).map_err(|it| wrong(it.to_string()))?;
                let config = builder.with_client_auth_cert(read_certificates(certificate)?, key);
                config.map_err(|error| wrong(error.to_string()))?
            }
        };
        Ok(Arc::new(config).into())
    }

    pub(super) async fn handshake(
        &self,
        stream: Box<dyn ByteStream>,
        host: &str,
    ) -> Result<Box<dyn ByteStream>, ProtocolError> {
        let name = ServerName::try_from(host.to_owned()).map_err(|_| {
            let cause = format!("`{host}` is not a name that a certificate can have");
            ProtocolError::misconfigured(cause, "use the server's DNS name or IP address")
        })?;
        let connector = self.connector.get_or_init(|| self.load()).as_ref().map_err(|why| {
            ProtocolError::misconfigured(why, "check the files in `ca`, `cert` and `key`")
        })?;
        Ok(Box::new(connector.connect(name, stream).await.map_err(explain_handshake_error)?))
    }
}

fn explain_handshake_error(error: io::Error) -> ProtocolError {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        Some(rustls::Error::InvalidCertificate(why)) => ProtocolError::misconfigured(
            format!("the server's certificate does not verify: {why}"),
            "use the host name that the certificate has, and name its authority with `ca=FILE`; \
             `tls=unverified` encrypts without this check",
        ),
        Some(rustls::Error::InvalidMessage(_)) => ProtocolError::no_tls(),
        _ => error.into(),
    }
}

impl ProtocolError {
    pub(super) fn no_tls() -> ProtocolError {
        ProtocolError::misconfigured(
            "the server does not offer TLS on this port",
            "enable TLS on the server, or set `tls=off`",
        )
    }
}

/// Accepts every certificate, for `tls=unverified`.
#[derive(Debug)]
struct AnyCertificate(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _certificate: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    // A signature by an unverified key proves nothing, and checking it would reject the X.509
    // version 1 certificates that `openssl x509 -req` makes.
    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
