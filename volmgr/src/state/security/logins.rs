//! Credentials that were issued for the tokens of OpenID Connect issuers. Their names tell their roles.

use holdfast_proto::definitions::Kind;
use holdfast_proto::security::{Claims, Definition, Login};
use holdfast_security::credential_id;

use super::{CREDENTIALS_MAX, Security};
use crate::state::refusal::SecurityRefusal as Refusal;

/// The rest stays free for nodes and administrators.
const CREDENTIALS_BEFORE_LOGIN_MAX: usize = CREDENTIALS_MAX / 2;

impl Security {
    /// The role of this name and its issuer, if the role gives credentials.
    pub(crate) fn login_definitions(&self, role: &str) -> Result<(&Definition, &Definition), Refusal> {
        let usable = |path: String| self.definitions.get(&path).filter(|it| !it.is_lost);
        let role = usable(Kind::Role.path(role)).filter(|it| it.credential.is_some());
        let issuer = role.and_then(|it| usable(Kind::Issuer.path(&it.trust.as_ref()?.issuer)));
        role.zip(issuer).ok_or(Refusal::NoLoginRole)
    }

    /// Creates a credential, or renews the one that the same subject has got with this key.
    pub(super) fn log_in(&mut self, Login { role, identity, public_key }: Login, now_s: i64) -> Result<(), Refusal> {
        let ((definition, issuer), identity) = (self.login_definitions(&role)?, identity.unwrap_or_default());
        if (definition.revision, issuer.revision) != (identity.role_revision, identity.issuer_revision) {
            return Err(Refusal::RoleChanged);
        }
        let id = credential_id(&public_key);
        let name = Claims::login_name(&role, &identity.subject, id);
        match self.claims(id) {
            Some(known) if known.name == name && !self.is_revoked(id) => {}
            Some(_) => return Err(Refusal::NoSuchCredential(name)),
            None => self.check_new(&name, &public_key, CREDENTIALS_BEFORE_LOGIN_MAX, now_s)?,
        }
        let grant = definition.credential.as_ref().and_then(|it| it.grant.clone());
        self.issue(Claims { id, name, grant, ..Claims::default() }, public_key, definition.session_s_max.into(), now_s);
        Ok(())
    }

    /// Revokes the logins of a role, or of all roles of an issuer.
    pub(in crate::state) fn end_logins(&mut self, path: &str) {
        let depends = |role: String| {
            let trust = self.definitions.get(&role).and_then(|it| it.trust.as_ref());
            role == path || trust.is_some_and(|it| Kind::Issuer.path(&it.issuer) == path)
        };
        let ended = self.unrevoked().filter(|it| it.role().is_some_and(|role| depends(Kind::Role.path(role))));
        self.revoke_all(ended.map(|it| it.id).collect());
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::security::claims::Grant;
    use holdfast_proto::security::{Identity, RoleTrust, ViewerGrant};

    use super::*;

    fn with_roles() -> Security {
        let mut security = Security::default();
        security.definitions.set(Definition { path: "issuer/sso".into(), revision: 1, ..Default::default() }).unwrap();
        for path in ["role/a", "role/ab"].map(str::to_owned) {
            let trust = Some(RoleTrust { issuer: "sso".into(), ..RoleTrust::default() });
            let credential = Some(Claims { grant: Some(Grant::Viewer(ViewerGrant {})), ..Claims::default() }.into());
            let role = Definition { path, revision: 2, trust, credential, session_s_max: 60, ..Default::default() };
            security.definitions.set(role).unwrap();
        }
        security
    }

    fn login(role: &str, subject: &str, key: &'static str) -> Login {
        let identity = Some(Identity { subject: subject.into(), role_revision: 2, issuer_revision: 1 });
        Login { role: role.into(), identity, public_key: key.into() }
    }

    #[test]
    fn only_the_same_subject_and_role_renew_a_credential_that_is_not_revoked() {
        let (mut security, id) = (with_roles(), credential_id(b"key"));
        [10, 40].into_iter().try_for_each(|now_s| security.log_in(login("a", "ann", "key"), now_s)).unwrap();
        assert!(security.log_in(login("a", "bob", "key"), 50).is_err());
        assert!(security.log_in(login("ab", "ann", "key"), 50).is_err());
        security.revoke(id);
        assert!(security.log_in(login("a", "ann", "key"), 50).is_err());
        assert_eq!((security.records().count(), security.claims(id).unwrap().expires_s), (1, 100));
    }

    #[test]
    fn a_token_that_was_verified_before_a_change_of_its_role_gets_nothing() {
        let mut security = with_roles();
        let changed = Definition { revision: 3, ..security.definitions.get("role/a").unwrap().clone() };
        security.definitions.set(changed).unwrap();
        security.definitions.lose("role/ab");
        let outcomes = ["a", "ab"].map(|role| security.log_in(login(role, "ann", "key"), 0));
        assert_eq!(outcomes, [Err(Refusal::RoleChanged), Err(Refusal::NoLoginRole)]);
    }

    #[test]
    fn the_end_of_a_role_or_its_issuer_revokes_its_logins() {
        let mut security = with_roles();
        ["a", "ab"].into_iter().try_for_each(|role| security.log_in(login(role, "ann", role), 0)).unwrap();
        let counts = ["policy/a", "role/a", "issuer/sso"].map(|path| {
            security.end_logins(path);
            security.policy.revoked.len()
        });
        assert_eq!(counts, [0, 1, 2]);
    }
}
