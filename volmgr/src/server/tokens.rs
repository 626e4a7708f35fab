//! Verifies the token of a login. That can need a request to its issuer, so it precedes the manager's decision.

use holdfast_proto::security::{Identity, LogInRequest};
use holdfast_security::Caller;
use tonic::Status;

use super::core::Core;

#[derive(Default)]
pub(super) struct TokenVerifier {
    #[cfg(feature = "oidc")]
    issuers: holdfast_oidc::Issuers,
}

impl TokenVerifier {
    #[cfg(feature = "oidc")]
    pub(super) async fn identify(
        &self,
        core: &Core,
        caller: &Caller,
        request: &LogInRequest,
    ) -> Result<Identity, Status> {
        let deny = |reason: String| {
            let denied = holdfast_security::Denied(format!("cannot log in as role '{}': {reason}", request.role));
            core.keyring.record_denial(caller, &denied.0);
            super::listener::status_of(denied)
        };
        let (role, issuer) = core.login_definitions(&request.role).await?;
        let trust = role.trust.unwrap_or_default();
        let claims = self.issuers.verify(&issuer, &request.token, &trust.audiences).await;
        let claims = claims.map_err(|refusal| deny(refusal.to_string()))?;
        if !claims.is_trusted_by(&trust) {
            return Err(deny(format!("it does not trust {}", claims.describe())));
        }
        Ok(Identity { subject: claims.subject, role_revision: role.revision, issuer_revision: issuer.revision })
    }

    #[cfg(not(feature = "oidc"))]
    pub(super) async fn identify(&self, _: &Core, _: &Caller, _: &LogInRequest) -> Result<Identity, Status> {
        Err(Status::failed_precondition("the leading volume manager was built without the feature 'oidc'"))
    }
}
