//! Handles a table's refusals, and words them for users.

use anyhow::anyhow;
use holdfast_client::Error;
use holdfast_proto::DENIED;
use holdfast_proto::meta::Code;

/// Turns one refusal into `None`.
pub fn unless<T>(expected: Code, outcome: Result<T, Error>) -> Result<Option<T>, Error> {
    match outcome {
        Err(Error::Refused { code, .. }) if code == expected => Ok(None),
        other => other.map(Some),
    }
}

/// The message for a user, without the protocol's codes.
#[must_use]
pub fn describe(error: &Error) -> String {
    match error {
        Error::Refused { detail, .. } if !detail.is_empty() => detail.clone(),
        Error::Refused { .. } => nix::errno::Errno::from_raw(error.errno()).desc().to_lowercase(),
        Error::ReadOnly => format!("{DENIED}the volume or the credential is read-only"),
        _ => error.to_string(),
    }
}

/// Applies [`describe`] to a chain of errors.
#[must_use]
pub fn explain(error: anyhow::Error) -> anyhow::Error {
    if !error.chain().any(|cause| cause.is::<Error>()) {
        return error;
    }
    let texts = error.chain().map(|cause| cause.downcast_ref().map_or_else(|| cause.to_string(), describe));
    anyhow!(texts.collect::<Vec<_>>().join(": "))
}
