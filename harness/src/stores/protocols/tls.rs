//! TLS for the built-in clients.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use ring::digest;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::client::verify_server_cert_signed_by_trust_anchor;
use tokio_rustls::rustls::crypto::{self, WebPkiSupportedAlgorithms};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{
    self, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
};

use super::error::ProtocolError;
use super::transport::ByteStream;

/// The PEM files of a TLS client.
#[derive(Debug, Default)]
pub(in crate::stores) struct TlsFiles {
    /// The authorities to trust instead of the system's.
    pub(in crate::stores) ca: Option<PathBuf>,
    /// The client's certificate and its key.
    pub(in crate::stores) identity: Option<(PathBuf, PathBuf)>,
}

/// What a client verifies of the server's certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::stores) enum CertificateCheck {
    Nothing,
    Chain,
    ChainAndName,
}

pub(in crate::stores) struct TlsSettings {
    files: TlsFiles,
    connector: OnceLock<Result<TlsConnector, String>>,
    pub(super) check: CertificateCheck,
    /// The protocols to offer by ALPN.
    protocols: Vec<Vec<u8>>,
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
    pub(in crate::stores) fn new(files: TlsFiles, check: CertificateCheck) -> TlsSettings {
        TlsSettings { files, connector: OnceLock::new(), check, protocols: Vec::new() }
    }

    /// Makes the client ask for HTTP/2, as gRPC servers require.
    pub(in crate::stores) fn for_http2(self) -> TlsSettings {
        TlsSettings { protocols: vec![b"h2".into()], ..self }
    }

    fn load(&self) -> Result<TlsConnector, String> {
        let TlsSettings { ref files, check, .. } = *self;
        #[allow(
            deprecated,
            reason = "it lacks post-quantum ciphers, but `aws-lc` is slow to build"
        )]
        let provider = Arc::new(crypto::ring::default_provider());
        let algorithms = provider.signature_verification_algorithms;
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(match &files.ca {
            _ if check == CertificateCheck::Nothing => Vec::new(),
            Some(path) => read_certificates(path)?,
            None => rustls_native_certs::load_native_certs().certs,
        });
        let builder = if check == CertificateCheck::ChainAndName {
            builder.with_root_certificates(roots)
        } else {
            let roots = (check == CertificateCheck::Chain).then_some(roots);
            let verifier = Arc::new(AnyServerName { algorithms, roots });
            builder.dangerous().with_custom_certificate_verifier(verifier)
        };
        let mut config = match &files.identity {
            None => builder.with_no_client_auth(),
            Some((certificate, path)) => {
                let wrong = |why: String| format!("cannot use the key {}: {why}", path.display());
                let key = PrivateKeyDer::from_pem_file(path).map_err(|it| wrong(it.to_string()))?;
                let config = builder.with_client_auth_cert(read_certificates(certificate)?, key);
                config.map_err(|error| wrong(error.to_string()))?
            }
        };
        config.alpn_protocols.clone_from(&self.protocols);
        Ok(Arc::new(config).into())
    }

    /// Returns the encrypted stream, and the hash of the server's certificate.
    pub(in crate::stores) async fn handshake(
        &self,
        stream: Box<dyn ByteStream>,
        host: &str,
    ) -> Result<(Box<dyn ByteStream>, Option<Vec<u8>>), ProtocolError> {
        let name = ServerName::try_from(host.to_owned()).map_err(|_| {
            let cause = format!("`{host}` is not a name that a certificate can have");
            ProtocolError::misconfigured(cause, "use the server's DNS name or IP address")
        })?;
        let connector = self.connector.get_or_init(|| self.load()).as_ref().map_err(|why| {
            ProtocolError::misconfigured(why, "check the files in `ca`, `cert` and `key`")
        })?;
        let stream = connector.connect(name, stream).await.map_err(explain_handshake_error)?;
        let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let hash = certificate.map(|it| hash_certificate(it));
        Ok((Box::new(stream), hash))
    }
}

/// Returns the `tls-server-end-point` of RFC 5929: the hash function is that of the certificate's
/// signature, but at least SHA-256. The byte strings are the OIDs of the RSA and ECDSA signatures.
fn hash_certificate(der: &[u8]) -> Vec<u8> {
    let names = |prefix: &[u8], last| {
        der.windows(prefix.len() + 1).any(|it| it.split_last() == Some((&last, prefix)))
    };
    let (rsa, ecdsa) = (b"\x2a\x86\x48\x86\xf7\x0d\x01\x01", b"\x2a\x86\x48\xce\x3d\x04\x03");
    let larger = [(&digest::SHA384, 12, 3), (&digest::SHA512, 13, 4)].into_iter();
    let mut used =
        larger.filter(|(_, of_rsa, of_ecdsa)| names(rsa, *of_rsa) || names(ecdsa, *of_ecdsa));
    digest::digest(used.next().map_or(&digest::SHA256, |it| it.0), der).as_ref().to_vec()
}

fn explain_handshake_error(error: io::Error) -> ProtocolError {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        Some(rustls::Error::InvalidCertificate(why)) => ProtocolError::misconfigured(
            format!("the server's certificate does not verify: {why}"),
            "use the host name that the certificate has, and name its authority with `ca=FILE`; \
             `tls=verify-ca` checks only the authority, and `tls=unverified` checks nothing",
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

/// Accepts a certificate for any name, if one of `roots` has issued it or there are no `roots`.
#[derive(Debug)]
struct AnyServerName {
    algorithms: WebPkiSupportedAlgorithms,
    roots: Option<RootCertStore>,
}

impl ServerCertVerifier for AnyServerName {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if let Some(roots) = &self.roots {
            let (parsed, all) = (ParsedCertificate::try_from(certificate)?, self.algorithms.all);
            verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, all)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    // A signature by an unverified key proves nothing, and checking it would reject the X.509
    // version 1 certificates that `openssl x509 -req` makes.
    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.roots.as_ref().map_or(Ok(HandshakeSignatureValid::assertion()), |_| {
            crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
        })
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.roots.as_ref().map_or(Ok(HandshakeSignatureValid::assertion()), |_| {
            crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
        })
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
