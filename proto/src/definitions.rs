//! The names of policies, groups, roles and issuers, and their references to each other (decision 40).

use crate::security::{Claims, Definition, OidcClient};

/// The protocol level that knows definitions.
pub const DEFINITIONS_LEVEL: u32 = 6;
/// The protocol level that knows the secrets of an issuer's clients, and its UserInfo endpoint.
pub const CLIENT_SECRETS_LEVEL: u32 = 8;
/// The longest session of a role or a key, as in AWS.
pub const SESSION_S_MAX: u32 = 12 * 3600;

/// The type of a [`Definition`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A policy document.
    Policy,
    /// Policies for several keys.
    Group,
    /// The policies and groups of the access key with this name, which need not exist.
    Key,
    /// Policies for sessions.
    Role,
    /// An OpenID Connect issuer.
    Issuer,
    /// An object store.
    Store,
}

impl Kind {
    /// The kinds that give rights.
    pub const IDENTITIES: [Self; 5] = [Self::Policy, Self::Group, Self::Key, Self::Role, Self::Issuer];

    /// Its name in paths and commands.
    #[must_use]
    pub fn title(self) -> &'static str {
        match self {
            Self::Policy => "policy",
            Self::Group => "group",
            Self::Key => "key",
            Self::Role => "role",
            Self::Issuer => "issuer",
            Self::Store => "store",
        }
    }

    /// The path of the definition with this name.
    #[must_use]
    pub fn path(self, name: &str) -> String {
        format!("{}/{name}", self.title())
    }

    /// The kind and the name in a valid path. Names have the characters of AWS's.
    #[must_use]
    pub fn split(path: &str) -> Option<(Self, &str)> {
        let (title, name) = path.split_once('/')?;
        let is_valid = (1..=64).contains(&name.len())
            && name.chars().all(|it| it.is_ascii_alphanumeric() || "+=,.@_-".contains(it));
        Some((Self::IDENTITIES.into_iter().chain([Self::Store]).find(|kind| kind.title() == title && is_valid)?, name))
    }
}

impl Definition {
    /// The name of the store that it defines, also if it is lost.
    #[must_use]
    pub fn store_name(&self) -> Option<&str> {
        self.path.strip_prefix("store/")
    }

    /// The paths of the policies and groups that it needs. A role's issuer is not among them: deleting that must always work.
    #[must_use]
    pub fn references(&self) -> Vec<String> {
        let groups = self.groups.iter().chain(self.trust.iter().flat_map(|trust| &trust.groups));
        let policies = self.policies.iter().map(|name| Kind::Policy.path(name));
        policies.chain(groups.map(|name| Kind::Group.path(name))).collect()
    }
}

impl Claims {
    /// The name of the credential with this ID that a login gets. No other credential's name has a colon.
    #[must_use]
    pub fn login_name(role: &str, subject: &str, id: u64) -> String {
        format!("{role}:{subject}#{:08x}", id >> 32)
    }

    /// The role, if this is the credential of a login.
    #[must_use]
    pub fn role(&self) -> Option<&str> {
        Some(self.name.split_once(':')?.0)
    }
}

impl OidcClient {
    /// The ID and the secret with which the device flow runs. The secret of a public client is empty.
    #[must_use]
    pub fn for_devices(&self) -> (&str, &str) {
        if self.device_id.is_empty() { (&self.id, &self.secret) } else { (&self.device_id, &self.device_secret) }
    }

    /// Whether it works only with volume managers that have [`CLIENT_SECRETS_LEVEL`].
    #[must_use]
    pub fn needs_secrets_level(&self) -> bool {
        !(self.secret.is_empty() && self.device_id.is_empty())
    }
}
