//! Failures of managing and exporting images. The caller adds the image's name.

/// A failure that is reported to the operator.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Error {
    #[error("{}", describe(.0))]
    Volume(holdfast_client::Error),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("not a regular file")]
    NotAFile,
    #[error("access denied: the credential allows only {0}")]
    OutsideGrant(String),
    #[error("the block size must be 4K, 8K, 16K, 32K or 64K")]
    BlockSize,
    #[error("the size must be a multiple of the block size, {0} bytes")]
    Unaligned(u32),
    #[error("this would discard data at the end of the image; use --shrink to confirm")]
    WouldShrink,
    #[error("it is in use by {0}; stop that server, or fence it with 'holdfast image release'")]
    InUse(String),
    #[error("it is locked by another program; see 'holdfast lock list'")]
    Locked,
    #[error(
        "it is still locked by a program on a mount, or by a server with another credential; see 'holdfast lock list' and 'holdfast client evict'"
    )]
    NotFenced,
    #[error(
        "its last server failed or became unreachable while a client was connected, so unflushed writes may be lost; stop that client, then run 'holdfast image release'"
    )]
    Unclean,
    #[error("its session was closed, and the image was {0} meanwhile")]
    Superseded(&'static str),
    #[error("the client was connected before a takeover, which may have lost its unflushed writes; restart it")]
    StaleClient,
    #[error("another client is connected to this writable export")]
    Busy,
}

impl From<holdfast_client::Error> for Error {
    fn from(error: holdfast_client::Error) -> Self {
        Self::Volume(error)
    }
}

fn describe(error: &holdfast_client::Error) -> String {
    match error {
        holdfast_client::Error::ReadOnly => "the credential or the volume is read-only".to_owned(),
        holdfast_client::Error::Refused { detail, .. }
            if matches!(error.errno(), libc::EACCES | libc::EROFS | libc::EPERM) && !detail.is_empty() =>
        {
            detail.clone()
        }
        holdfast_client::Error::Refused { .. } if error.errno() != libc::EIO => {
            std::io::Error::from_raw_os_error(error.errno()).to_string()
        }
        _ => error.to_string(),
    }
}
