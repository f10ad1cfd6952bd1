//! The TLS certificate that the server presents to clients. It is reloaded from its files while the
//! server runs.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::{Duration, SystemTime};

use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio_rustls::TlsAcceptor;
use tripod_api::{Severity, Time};
use tripod_os::secret::{self, Exposed};
use tripod_text::pem::{self, PemError};

use crate::TlsError;
pub(crate) use validity::Validity;

mod validity;

/// How often the files are read again.
pub(crate) const RELOAD_EVERY: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct Certificate {
    chain_path: PathBuf,
    key_path: PathBuf,
    current: RwLock<Arc<CertifiedKey>>,
}

impl Certificate {
    pub(crate) fn read(chain_path: &Path, key_path: &Path) -> Result<Arc<Self>, TlsError> {
        let current = RwLock::new(Arc::new(read(chain_path, key_path, warn_if_exposed)?));
        Ok(Arc::new(Self { chain_path: chain_path.into(), key_path: key_path.into(), current }))
    }

    /// Returns an acceptor for TLS 1.3. Each handshake uses the certificate that is current at that
    /// moment.
    pub(crate) fn acceptor(self: &Arc<Self>) -> TlsAcceptor {
        let config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .expect("the provider supports TLS 1.3")
            .with_no_client_auth()
            .with_cert_resolver(Arc::<Self>::clone(self));
        TlsAcceptor::from(Arc::new(config))
    }

    /// Reads the files again. If they are unusable, as in the middle of a renewal, the present
    /// certificate stays.
    pub(crate) fn reload(&self) {
        // A pipe, such as `<(vault read ...)`, can be read only once.
        if [&self.chain_path, &self.key_path].iter().any(|path| path.exists() && !path.is_file()) {
            return;
        }
        match read(&self.chain_path, &self.key_path, drop) {
            Ok(new) if new.cert == self.current().cert => {}
            Ok(new) => {
                *self.current.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(new);
                tracing::info!(file = %self.chain_path.display(), "serving a new certificate");
            }
            Err(error) => tracing::warn!(%error, "keeping the present certificate"),
        }
    }

    /// The period in which the current certificate is valid; `None` if its dates cannot be read.
    pub(crate) fn validity(&self) -> Option<Validity> {
        Validity::of(self.current().cert.first()?)
    }

    /// Says when the certificate expires, if it should have been renewed by now.
    pub(crate) fn warning(&self) -> Option<(Severity, String)> {
        let now = Time::from(SystemTime::now());
        let Validity { until, .. } = self.validity().filter(|it| it.is_nearly_over(now))?;
        Some(if until <= now {
            (
                Severity::Critical,
                format!("The certificate has expired at {until}, so clients refuse to connect"),
            )
        } else {
            (Severity::Warning, format!("The certificate expires at {until}; renew it"))
        })
    }

    fn current(&self) -> Arc<CertifiedKey> {
        Arc::clone(&self.current.read().unwrap_or_else(PoisonError::into_inner))
    }
}

impl ResolvesServerCert for Certificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.current())
    }
}

fn read(certificate: &Path, key: &Path, on_exposed: fn(Exposed)) -> Result<CertifiedKey, TlsError> {
    let key_der = secret::open(key, on_exposed).map_err(PemError::from).and_then(pem::key);
    let key_der = key_der.map_err(|error| TlsError::Key { path: key.into(), error })?;
    let chain = File::open(certificate).map_err(PemError::from).and_then(pem::certificates);
    let chain = chain.map_err(|error| TlsError::Certificate { path: certificate.into(), error })?;
    CertifiedKey::from_der(chain, key_der, &default_provider()).map_err(|error| {
        TlsError::Mismatch { certificate: certificate.into(), key: key.into(), error }
    })
}

/// Logs that other users may know the key of the certificate, unless the key file belongs to root
/// and a group: servers often share a key like that.
fn warn_if_exposed(exposed: Exposed) {
    if !matches!(exposed, Exposed::ReadableByGroupOfRoot { .. }) {
        tracing::warn!("{exposed}");
    }
}
