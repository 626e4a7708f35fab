//! The state of a pod's directories.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result};
use holdfast_node::security::CREDENTIAL_FILE;
use holdfast_node::superblock;
use holdfast_security::Credential;

use crate::enrollment::UNFINISHED_FILE;
use crate::roles::RoleConfig;

#[derive(Clone, Debug, Default)]
pub(super) struct Disks {
    /// The clusters in which its nodes have registered: at most one, unless claims were mixed up.
    pub(super) clusters: BTreeSet<String>,
    /// Its enrolled nodes.
    pub(super) nodes: BTreeSet<u64>,
    /// Every role is formatted and enrolled.
    pub(super) is_complete: bool,
    /// It has begun to found a cluster, and has not finished.
    pub(super) is_founding: bool,
}

impl Disks {
    /// A directory that cannot be read is an error: it must not pass for an empty one. Blocks.
    pub(super) fn read(roles: &[RoleConfig]) -> Result<Self> {
        let mut disks = Self::default();
        for role in roles {
            disks.add(role).with_context(|| {
                format!("cannot read {}; if its disk is broken, delete that claim and this pod", role.title())
            })?;
        }
        Ok(Self { is_complete: disks.nodes.len() == roles.len(), ..disks })
    }

    fn add(&mut self, role: &RoleConfig) -> Result<()> {
        self.is_founding |= role.dir.join(UNFINISHED_FILE).try_exists()?;
        if superblock::exists(&role.dir) {
            self.clusters.extend(role.cluster()?.map(|cluster| cluster.to_string()));
        }
        // The certificate has the node's id before the superblock does.
        let file = role.dir.join(CREDENTIAL_FILE);
        if file.try_exists()? {
            self.nodes.extend(Credential::read(&file)?.claims().node().map(|grant| grant.node));
        }
        Ok(())
    }
}
