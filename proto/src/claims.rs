//! Accessors and display forms of the security messages.

use crate::control::Role;
use crate::security::claims::Grant;
use crate::security::{Claims, ClientGrant, Mode, NodeGrant, Withdrawals};

/// The longest name of a volume, a credential or an access key. It goes into paths, metrics and mount tables.
pub const VOLUME_NAME_BYTES_MAX: usize = 63;

/// Whether such a name can have this character.
#[must_use]
pub fn is_name_character(character: char) -> bool {
    matches!(character, 'a'..='z' | '0'..='9' | '.' | '_' | '-')
}

/// Whether a pattern of volume names includes a name, or all that another pattern matches. A pattern is a name, or a prefix followed by `*`.
#[must_use]
pub fn pattern_covers(pattern: &str, other: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == other, |prefix| other.starts_with(prefix))
}

impl NodeGrant {
    /// The role; unknown numbers give [`Role::Unknown`].
    #[must_use]
    pub fn role(&self) -> Role {
        Role::try_from(self.role).unwrap_or(Role::Unknown)
    }

    /// The name of the node's credential, such as `datanode-7`.
    #[must_use]
    pub fn name(&self) -> String {
        format!("{}-{}", self.role().as_str_name().to_lowercase(), self.node)
    }
}

impl Claims {
    /// The kind of credential, as commands and JSON name it.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match self.grant {
            Some(Grant::Node(_)) => "node",
            Some(Grant::Admin(_)) => "admin",
            Some(Grant::Viewer(_)) => "viewer",
            Some(Grant::Service(_)) => "service",
            Some(Grant::Client(_)) => "client",
            None => "unknown",
        }
    }

    /// The grant of a node.
    #[must_use]
    pub fn node(&self) -> Option<NodeGrant> {
        if let Some(Grant::Node(node)) = self.grant { Some(node) } else { None }
    }

    /// The grant of a client.
    #[must_use]
    pub fn client(&self) -> Option<&ClientGrant> {
        if let Some(Grant::Client(client)) = &self.grant { Some(client) } else { None }
    }

    /// Whether it has been granted the right to join cache groups, which an administrator does not need.
    #[must_use]
    pub fn shares_cache(&self) -> bool {
        match &self.grant {
            Some(Grant::Service(service)) => service.shares_cache,
            Some(Grant::Client(client)) => client.shares_cache,
            _ => false,
        }
    }

    /// Time from issue to expiry.
    #[must_use]
    pub fn lifetime_s(&self) -> u64 {
        self.expires_s.abs_diff(self.issued_s)
    }

    /// What the credential gives access to.
    #[must_use]
    pub fn scope(&self) -> String {
        let sharing = if self.shares_cache() { ", cache groups" } else { "" };
        match &self.grant {
            Some(Grant::Service(service)) => format!("volumes {}{sharing}", service.volumes),
            Some(Grant::Client(client)) => format!(
                "{}{}{}{}{sharing}",
                client.volume_name,
                client.path.escape_debug(),
                if client.read_only { ", read-only" } else { "" },
                if client.limits.is_some_and(|limits| limits.root_squash) { ", root squash" } else { "" }
            ),
            Some(Grant::Node(_) | Grant::Admin(_) | Grant::Viewer(_)) | None => "cluster".to_owned(),
        }
    }
}

impl Withdrawals {
    /// Whether the service with this credential has lost a volume.
    #[must_use]
    pub fn contains(&self, credential: u64, volume: u64) -> bool {
        self.all
            .iter()
            .any(|it| it.credentials.binary_search(&credential).is_ok() && it.volumes.binary_search(&volume).is_ok())
    }

    /// Takes in the leader's list. A partial one only adds.
    pub fn update(&mut self, news: Self) {
        let former = std::mem::replace(self, news);
        if self.is_partial {
            let kept = Vec::from_iter(former.all.into_iter().filter(|it| !self.all.contains(it)));
            self.all.extend(kept);
        }
    }
}

impl Mode {
    /// As commands and JSON name it.
    #[must_use]
    pub fn name(self) -> String {
        self.as_str_name().to_lowercase()
    }
}
