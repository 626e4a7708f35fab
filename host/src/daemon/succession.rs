//! Gives a volume manager's host an admin credential when that of a removed one is revoked, which may have been the last in use.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use holdfast_admin::former_admins;
use holdfast_control::{Outcome, Periodic};
use holdfast_node::{blocking, security};
use holdfast_proto::duties::Duty;
use holdfast_security::{ADMIN_FILE, Credential, admin_name_of};

use crate::enrollment::{self, LocalAuthority};
use crate::roles::Role;

const INTERVAL: Duration = Duration::from_secs(1);
const DUTY: Duty = Duty::new("admin_credential", "creating an admin credential").tolerating_ms(60_000);
const REMEDY: &str = "check the node's directory";

/// Does nothing for other roles.
pub(super) async fn keep_admin(role: &Role, dir: &Path) -> Infallible {
    if let Role::Volmgr(volmgr) = role {
        let address = volmgr.local_addr().to_string();
        let mut successor = Successor { dir: dir.to_owned(), address, handled: None, has_begun: false };
        let mut periodic = Periodic::new(volmgr.duties(), INTERVAL);
        while periodic.next_round().await {
            periodic.run(DUTY, REMEDY, successor.round()).await;
        }
    }
    std::future::pending().await
}

struct Successor {
    dir: PathBuf,
    address: String,
    /// The revocations that need nothing more. They begin with those of the stored policy, because `setup` provides for a new host.
    handled: Option<Vec<u64>>,
    /// An attempt may have created the credential without storing it.
    has_begun: bool,
}

impl Successor {
    async fn round(&mut self) -> Result<Outcome> {
        let Some(policy) = blocking(&self.dir, security::policy_in).await? else {
            return Ok(Outcome::Unchanged);
        };
        let handled = self.handled.get_or_insert_with(|| policy.revoked.clone());
        if *handled == policy.revoked {
            return Ok(Outcome::Unchanged);
        }
        let fresh = Vec::from_iter(policy.revoked.iter().copied().filter(|id| !handled.contains(id)));
        let read = |dir: &Path| {
            let own = Credential::read(&dir.join(ADMIN_FILE)).ok().map(|it| it.claims().id);
            (own, enrollment::node_in(dir), LocalAuthority::among(&[dir.to_owned()]))
        };
        // A spare one has no CA key until it becomes a member.
        let (own, node, Some(authority)) = blocking(&self.dir, read).await? else { return Ok(Outcome::Unchanged) };
        if own.is_none_or(|id| fresh.contains(&id)) {
            self.succeed(&authority, &admin_name_of(node?.node), &fresh).await?;
        }
        (self.handled, self.has_begun) = (Some(policy.revoked), false);
        Ok(Outcome::Idle)
    }

    async fn succeed(&mut self, authority: &LocalAuthority, name: &str, fresh: &[u64]) -> Result<()> {
        let admin = authority.admin(&self.address).await?;
        let records = admin.credentials().await?;
        let is_due = former_admins::find(&records, true).any(|(_, former)| fresh.contains(&former.id));
        // Its file may have been moved.
        let exists = enrollment::is_issued(&records, name);
        if is_due && (self.has_begun || !exists) {
            self.has_begun = true;
            if enrollment::ensure_admin(&admin, name, &self.dir).await? {
                let dir = self.dir.display();
                tracing::warn!(
                    "created the credential '{name}' in {dir}, because that of a removed volume manager was revoked"
                );
            }
        }
        Ok(())
    }
}
