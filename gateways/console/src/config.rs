//! The settings of a console.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use holdfast_security::{CredentialError, Keyring};

use crate::endpoint::Endpoint;
use crate::users::Users;

/// The settings of a console.
#[derive(Clone)]
pub struct Config {
    /// Where it listens.
    pub listen: SocketAddr,
    /// Without it, the console serves plain HTTP.
    pub tls: Option<Arc<rustls::ServerConfig>>,
    /// The host names that it answers to, besides `localhost` and IP addresses.
    pub domains: Vec<String>,
    /// The volume managers.
    pub volmgr: String,
    /// An admin or viewer credential. Plaintext is used while the file does not exist.
    pub credential: Option<PathBuf>,
    /// The directory of user accounts.
    pub users: Users,
    /// The gateway of the object browser. Without one, S3 keys cannot log in.
    pub s3: Option<Endpoint>,
}

impl Config {
    /// A keyring that follows the credential's file.
    pub fn keyring(&self) -> Result<Keyring, CredentialError> {
        self.credential.as_ref().map_or(Ok(Keyring::default()), |file| Keyring::following(file, true))
    }
}
