//! The certificate with which a client identifies itself.

use std::fmt;
use std::path::PathBuf;

use rustls::sign::CertifiedKey;
use rustls::{CertificateError, InconsistentKeys};

use super::pem;
use crate::error::Error;

/// A certificate chain and its private key, for
/// [`Options::client_certificate`](crate::Options::client_certificate). Both are in PEM format, and
/// the key is not encrypted. A client fails to start if they are invalid.
#[derive(Debug, Clone)]
pub struct ClientCertificate {
    chain: Source,
    key: Source,
}

#[derive(Clone)]
enum Source {
    File(PathBuf),
    Bytes(Vec<u8>),
}

impl ClientCertificate {
    /// Reads the files again for each new connection, so that a renewed certificate needs no
    /// restart. Both paths may name the same file. A file can have at most 1 MiB.
    pub fn from_files(chain: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        Self { chain: Source::File(chain.into()), key: Source::File(key.into()) }
    }

    /// Uses a certificate chain and a key that are in memory.
    pub fn from_pem(chain: impl Into<Vec<u8>>, key: impl Into<Vec<u8>>) -> Self {
        Self { chain: Source::Bytes(chain.into()), key: Source::Bytes(key.into()) }
    }

    pub(super) fn load(&self) -> Result<CertifiedKey, Error> {
        let invalid = |why: String| Error::invalid("the client certificate", why);
        let chain = self.chain.parse(pem::certificates).map_err(invalid)?;
        let key = self.key.parse(pem::key).map_err(invalid)?;
        let key = super::provider().key_provider.load_private_key(key);
        let certified = CertifiedKey::new(chain, key.map_err(|error| invalid(error.to_string()))?);

        match certified.keys_match() {
            // rustls cannot parse X.509 version 1, which `openssl x509 -req` creates and servers
            // accept.
            Ok(()) | Err(rustls::Error::InvalidCertificate(CertificateError::Other(_))) => {
                Ok(certified)
            }
            Err(rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch)) => {
                Err(invalid("the private key does not belong to the first certificate".to_owned()))
            }
            Err(error) => Err(invalid(error.to_string())),
        }
    }
}

impl Source {
    fn parse<T>(&self, parse: fn(&[u8]) -> Result<T, String>) -> Result<T, String> {
        match self {
            Self::File(path) => {
                parse(&pem::read(path)?).map_err(|why| format!("{}: {why}", path.display()))
            }
            Self::Bytes(bytes) => parse(bytes),
        }
    }
}

impl fmt::Debug for Source {
    /// Omits the bytes, which may be a private key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => path.fmt(f),
            Self::Bytes(_) => f.write_str(".."),
        }
    }
}
