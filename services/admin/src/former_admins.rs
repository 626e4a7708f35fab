//! The admin credentials of the hosts whose volume managers were removed.

use holdfast_proto::control::{Cluster, LabelNodeRequest, Role};
use holdfast_proto::security::{Claims, CredentialRecord, Mode};
use holdfast_security::admin_name_of;

use crate::client::Admin;
use crate::cluster::{member_volmgrs, volmgr_list};
use crate::error::Result;

fn claims_of(records: &[CredentialRecord], is_revoked: bool) -> impl Iterator<Item = &Claims> {
    records.iter().filter(move |it| it.revoked == is_revoked).filter_map(|it| it.claims.as_ref())
}

/// The credentials `admin-NODE` of the volume managers that have lost their own, each with that node.
pub fn find(records: &[CredentialRecord], is_revoked: bool) -> impl Iterator<Item = (u64, &Claims)> {
    let volmgrs = |is_revoked| {
        let grants = claims_of(records, is_revoked).filter_map(Claims::node);
        grants.filter(|it| it.role() == Role::Volmgr).map(|it| it.node)
    };
    let former = volmgrs(true).filter(move |node| volmgrs(false).all(|it| it != *node));
    former.flat_map(move |node| {
        let name = admin_name_of(node);
        claims_of(records, is_revoked).filter(move |it| it.name == name).map(move |it| (node, it))
    })
}

/// Whether a volume manager's copy of a credential is a revoked `admin-NODE`: of a removed one, or its own from before a removal.
#[must_use]
pub fn has_lost(records: &[CredentialRecord], node: u64, id: u64) -> bool {
    find(records, true).any(|(_, it)| it.id == id)
        || claims_of(records, true).any(|it| it.id == id && it.name == admin_name_of(node))
}

/// The names to revoke. The caller's own comes last, because it needs that for the others.
fn plan(records: &[CredentialRecord], removed: &[u64], own: Option<u64>) -> Vec<String> {
    let due = find(records, false).filter(|(node, _)| removed.contains(node)).map(|(_, claims)| claims);
    let mut due = Vec::from_iter(due.map(|it| (Some(it.id) == own, it.name.clone())));
    due.sort();
    due.dedup();
    due.into_iter().map(|(_, name)| name).collect()
}

fn is_open(cluster: &Cluster) -> bool {
    cluster.security.as_ref().is_none_or(|it| it.mode() == Mode::Open)
}

impl Admin {
    /// Must precede the removal of these volume managers. The cluster then revokes their admin credentials if the caller does not.
    pub async fn announce_removal(&self, leaving: &[u64]) -> Result<()> {
        let cluster = self.cluster().await?;
        if is_open(&cluster) {
            return Ok(());
        }
        let records = self.credentials().await?;
        let has_admin = |node: &u64| claims_of(&records, false).any(|it| it.name == admin_name_of(*node));
        for node in member_volmgrs(&cluster).map(|it| it.node).filter(|it| leaving.contains(it) && has_admin(it)) {
            self.label_node(LabelNodeRequest { node, leaving: Some(true), ..Default::default() }).await?;
        }
        Ok(())
    }

    /// Revokes the admin credentials of the volume managers that were `removed` from `cluster`, and returns their names.
    ///
    /// It must be a command's last step, because the command may be using one of them.
    pub async fn revoke_former_admins(&self, cluster: &Cluster, removed: &[u64]) -> Result<Vec<String>> {
        if is_open(cluster) {
            return Ok(Vec::new());
        }
        // The one that has answered so far may be stopping.
        let admin = Self::connect(&format!("{},{}", volmgr_list(cluster), self.addresses), &self.keyring).await?;
        let names = plan(&admin.credentials().await?, removed, self.keyring.claims().map(|it| it.id));
        for name in &names {
            admin.revoke_credential(name).await?;
        }
        Ok(names)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::security::claims::Grant;
    use holdfast_proto::security::{AdminGrant, NodeGrant};

    use super::*;

    #[test]
    fn only_the_credentials_of_the_removed_volume_managers_are_revoked_and_the_callers_own_last() {
        let record = |id, name, grant, revoked| {
            let claims = Some(Claims { id, name, grant: Some(grant), ..Claims::default() });
            CredentialRecord { claims, revoked, ..CredentialRecord::default() }
        };
        // 1 is a member or a spare, 2 was taken back, and 3 was removed twice. 6 is not asked for, and 7 is no volume manager.
        let volmgrs = [(1, false), (2, true), (2, false), (3, true), (3, true), (4, true), (5, true), (6, true)];
        let volmgrs = volmgrs.map(|(node, revoked)| {
            let grant = NodeGrant { role: Role::Volmgr.into(), node };
            record(0, grant.name(), Grant::Node(grant), revoked)
        });
        let admins = (1..=7).map(|node| record(node, admin_name_of(node), Grant::Admin(AdminGrant {}), node == 5));
        let (records, removed) = (Vec::from_iter(admins.chain(volmgrs)), [1, 2, 3, 4, 5, 7]);
        assert_eq!(plan(&records, &removed, Some(1)), ["admin-3", "admin-4"]);
        assert_eq!(plan(&records, &removed, Some(3)), ["admin-4", "admin-3"]);
        assert_eq!(Vec::from_iter(find(&records, true).map(|(node, _)| node)), [5]);
        assert_eq!([5, 3, 1].map(|id| has_lost(&records, 1, id)), [true, false, false]);
    }
}
