//! The `Debug` forms of the messages that contain secrets. `build.rs` leaves out their derived ones.

use std::fmt;

use crate::security::{
    AccessKey, AuthorityKey, Definition, EnrollRequest, LogInRequest, OidcClient, RelayLoginRequest, RelayLoginResponse,
};
use crate::storage::Secret;
use crate::store::Key;

/// Implements `Debug` so that it shows only the named field.
macro_rules! debug_only {
    ($($message:ident.$field:ident,)*) => {$(
        impl fmt::Debug for $message {
            fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
                to.debug_struct(stringify!($message)).field(stringify!($field), &self.$field).finish_non_exhaustive()
            }
        }
    )*};
}

debug_only! {
    AccessKey.name,
    AuthorityKey.authority,
    Definition.path,
    EnrollRequest.nodes,
    LogInRequest.role,
    OidcClient.id,
    RelayLoginRequest.role,
    RelayLoginResponse.status,
}

impl fmt::Debug for Secret {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str("Secret(..)")
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str("Key(..)")
    }
}
