//! Presents a mount's credential, and names its file in errors.

use anyhow::Result;
use holdfast_client::{Error, MountBuilder};
use holdfast_control::Volmgrs;
use holdfast_process::identity::MountIdentity;
use holdfast_proto::meta::Reason;
use holdfast_security::Credential;

/// Makes a session present the credential.
pub(crate) fn configure(identity: &MountIdentity, builder: MountBuilder) -> MountBuilder {
    match identity {
        MountIdentity::Plaintext => builder.without_credential(),
        MountIdentity::Local => builder,
        MountIdentity::File(path) => {
            holdfast_process::logins::keep_renewed(path);
            builder.credential(path)
        }
        MountIdentity::Expected(path) => builder.credential_if_present(path),
    }
}

/// Adds the file to an error that it has caused.
pub(crate) fn explain(identity: &MountIdentity, error: Error) -> Error {
    match (identity, &error) {
        (
            MountIdentity::File(path) | MountIdentity::Expected(path),
            Error::Mount(detail) | Error::Refused { detail, .. },
        ) if error.reason() == Reason::Denied => {
            let state = if path.exists() { "using" } else { "cannot find" };
            Error::Mount(format!("{detail} ({state} {})", path.display()))
        }
        // A client credential finds its volume by id, so the name may well exist.
        (MountIdentity::File(path) | MountIdentity::Expected(path), Error::Mount(detail))
            if error.reason() == Reason::NoVolume
                && Credential::read(path).is_ok_and(|it| it.claims().client().is_some()) =>
        {
            Error::Mount(format!("{detail} for this credential: {} is for a deleted volume", path.display()))
        }
        _ => error,
    }
}

/// See [`Volmgrs::current_name`].
pub async fn current_name(identity: &MountIdentity, volmgr: &str, id: u64) -> Result<Option<String>> {
    let volmgrs = volmgr.parse::<Volmgrs>()?.with_keyring(&identity.keyring()?);
    let found = volmgrs.current_name(id).await;
    found.map_err(|status| explain(identity, Error::Mount(status.message().to_owned())).into())
}
