//! Fills and renews Secrets. Several pods may do so at once: names are unique in the cluster, a renewal leaves earlier certificates valid,
//! and of two writes to a Secret one fails.

use std::time::Duration;

use anyhow::{Context as _, Result};
use holdfast_admin::Admin;
use holdfast_console::{Role, User};
use holdfast_control::EVENT_TARGET;
use holdfast_kube::Secret;
use holdfast_proto::security::claims::Grant;
use holdfast_proto::security::{AccessKey, AdminGrant, Claims, Overview};
use holdfast_security::authority::ServerFiles;

use super::site::{CREDENTIAL_KEY, Site, credential_in};
use crate::enrollment::{ADMIN, CERTIFICATE_LIFETIME};

const TOKEN_KEY: &str = "token";
const USER_KEY: &str = "admin.json";

#[derive(Debug, PartialEq, Eq)]
enum Need {
    Nothing,
    Create,
    Renew,
    /// A revocation would end mounts, so it is left to the administrator.
    OtherRights,
}

/// `known` is the cluster's unrevoked credential of the name, and `stored` the one in the Secret.
fn need(known: Option<&Claims>, stored: Option<&Claims>, grant: &Grant, security: &Overview) -> Need {
    let authority = security.authorities.last().map_or(0, |it| it.number);
    let is_fresh = |it: &Claims| it.authority >= authority && security.now_s < it.issued_s.midpoint(it.expires_s);
    match known {
        None => Need::Create,
        Some(known) if known.grant.as_ref() != Some(grant) => Need::OtherRights,
        Some(known) if stored.is_some_and(|it| it.id == known.id && is_fresh(it)) => Need::Nothing,
        Some(_) => Need::Renew,
    }
}

/// One pass over the Secrets.
pub(super) struct Secrets<'a> {
    site: &'a Site,
    admin: &'a Admin,
    security: Overview,
    known: Vec<Claims>,
}

impl<'a> Secrets<'a> {
    pub(super) async fn new(site: &'a Site, admin: &'a Admin, security: Overview) -> Result<Self> {
        let known = admin.credentials().await?.into_iter().filter(|it| !it.revoked).filter_map(|it| it.claims);
        Ok(Self { site, admin, security, known: known.collect() })
    }

    /// The credential with which pods join.
    pub(super) async fn fill_record(&self) -> Result<()> {
        let grant = Grant::Admin(AdminGrant {});
        Box::pin(self.credential(&self.site.args.record, ADMIN, &grant, CERTIFICATE_LIFETIME)).await
    }

    /// A failure does not keep the other Secrets from being renewed.
    pub(super) async fn fill_others(&self) -> Result<()> {
        let (args, mut results) = (&self.site.args, Vec::new());
        for (name, grant) in &args.secrets {
            results.push((name, Box::pin(self.credential(name, name, grant, args.valid_for)).await));
        }
        if let Some((name, buckets)) = &args.s3_key {
            results.push((name, Box::pin(self.s3_key(name, buckets)).await));
        }
        if let Some(name) = &args.console_login {
            results.push((name, Box::pin(self.console_login(name)).await));
        }
        for (name, hosts) in &args.tls {
            results.push((name, Box::pin(self.certificate(name, hosts)).await));
        }
        results.into_iter().try_for_each(|(name, it)| it.with_context(|| format!("cannot fill the Secret {name}")))
    }

    async fn credential(&self, secret_name: &str, name: &str, grant: &Grant, valid: Duration) -> Result<()> {
        let mut secret = self.site.api.secret(secret_name).await?;
        let (known, stored) = (self.known.iter().find(|it| it.name == name), credential_in(&secret));
        let credential = match need(known, stored.as_ref().map(|it| &**it.claims()), grant, &self.security) {
            Need::Nothing => return Ok(()),
            Need::Create => self.admin.create_credential(name, grant.clone(), valid).await?,
            Need::Renew => self.admin.renew_credential(name, Some(valid)).await?,
            Need::OtherRights => {
                tracing::warn!(
                    "the credential {name} has other rights than configured, and is not renewed; revoke it to replace it"
                );
                return Ok(());
            }
        };
        secret.set(CREDENTIAL_KEY, credential.secret_pem());
        self.write(secret_name, &secret).await
    }

    /// The Secret follows the cluster, so a revoked key never comes back.
    async fn s3_key(&self, name: &str, buckets: &str) -> Result<()> {
        let stored = self.site.api.secret(name).await?;
        let rights = AccessKey { name: name.to_owned(), buckets: buckets.to_owned(), ..AccessKey::default() };
        let key = match self.admin.keys(false).await?.keys.into_iter().find(|key| key.name == name) {
            Some(key) => key,
            None => self.admin.create_key(rights).await?,
        };
        if key.buckets != buckets {
            tracing::warn!("the S3 key {name} has other rights than configured; revoke it to replace it");
            return Ok(());
        }
        let mut secret = stored.clone();
        secret.set("AWS_ACCESS_KEY_ID", key.id.as_bytes());
        secret.set("AWS_SECRET_ACCESS_KEY", key.secret.as_bytes());
        if secret == stored { Ok(()) } else { self.write(name, &secret).await }
    }

    /// The console mounts the Secret as its directory of users.
    async fn console_login(&self, name: &str) -> Result<()> {
        let mut secret = self.site.api.secret(name).await?;
        if secret.get(TOKEN_KEY).is_some() && secret.get(USER_KEY).is_some() {
            return Ok(());
        }
        let (user, token) = User::generate(ADMIN, Role::Admin)?;
        secret.set(TOKEN_KEY, token.as_bytes());
        secret.set(USER_KEY, &serde_json::to_vec(&user)?);
        self.write(name, &secret).await
    }

    /// Clients have copies of the CA, so a certificate is replaced only if the administrator removes it.
    async fn certificate(&self, name: &str, hosts: &str) -> Result<()> {
        let mut secret = self.site.api.secret(name).await?;
        if secret.get("tls.crt").is_some() && secret.get("tls.key").is_some() {
            return Ok(());
        }
        let files = ServerFiles::generate(&Vec::from_iter(hosts.split(',').map(str::to_owned)))?;
        for (key, text) in [("ca.crt", files.authority), ("tls.crt", files.certificate), ("tls.key", files.key)] {
            secret.set(key, text.as_bytes());
        }
        self.write(name, &secret).await
    }

    async fn write(&self, name: &str, secret: &Secret) -> Result<()> {
        self.site.api.update_secret(name, secret).await?;
        tracing::info!(target: EVENT_TARGET, "updated the Secret {name}");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::security::{Authority, ViewerGrant};

    #[test]
    fn a_credential_is_renewed_at_half_its_life_and_under_a_new_ca_and_replaced_when_revoked() {
        let grant = Grant::Viewer(ViewerGrant {});
        let own = Claims { id: 7, expires_s: 100, authority: 1, grant: Some(grant.clone()), ..Claims::default() };
        let (earlier, stronger) =
            (Claims { id: 6, ..own.clone() }, Claims { grant: Some(Grant::Admin(AdminGrant {})), ..own.clone() });
        for (known, stored, now_s, number, expected) in [
            (Some(&own), Some(&own), 49, 1, Need::Nothing),
            (Some(&own), Some(&own), 50, 1, Need::Renew),
            (Some(&own), Some(&own), 0, 2, Need::Renew),
            (Some(&own), None, 0, 1, Need::Renew),
            (Some(&own), Some(&earlier), 0, 1, Need::Renew),
            (None, Some(&own), 0, 1, Need::Create),
            (Some(&stronger), None, 0, 1, Need::OtherRights),
        ] {
            let authorities = vec![Authority { number, ..Authority::default() }];
            assert_eq!(need(known, stored, &grant, &Overview { authorities, now_s, ..Overview::default() }), expected);
        }
    }
}
