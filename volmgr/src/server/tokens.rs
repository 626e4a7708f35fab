//! The parts of logins that need requests to an issuer. A token is verified before the manager's decision.

use holdfast_proto::security::{Identity, LogInRequest, RelayLoginRequest, RelayLoginResponse};
use holdfast_security::Caller;
use tonic::Status;

use super::core::Core;

/// Anyone can have a request relayed, and each has a connection to an issuer. A login needs one for a moment every few seconds.
#[cfg(feature = "oidc")]
const RELAYED_MAX: usize = 64;
#[cfg(not(feature = "oidc"))]
const OMITTED: &str = "the leading volume manager was built without the feature 'oidc'";

#[derive(Default)]
pub(super) struct TokenVerifier {
    /// Each relayed request holds a reference.
    #[cfg(feature = "oidc")]
    relayed: std::sync::Arc<()>,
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
        let access = holdfast_oidc::AccessToken::Presented(&request.access_token);
        let claims = self.issuers.verify_login(&issuer, &request.token, access, &trust.audiences).await;
        let claims = claims.map_err(|refusal| deny(refusal.to_string()))?;
        if !claims.is_trusted_by(&trust) {
            return Err(deny(format!("it does not trust {}", claims.describe())));
        }
        Ok(Identity { subject: claims.subject, role_revision: role.revision, issuer_revision: issuer.revision })
    }

    #[cfg(feature = "oidc")]
    pub(super) async fn relay(&self, core: &Core, request: &RelayLoginRequest) -> Result<RelayLoginResponse, Status> {
        let held = std::sync::Arc::clone(&self.relayed);
        if std::sync::Arc::strong_count(&held) > RELAYED_MAX {
            return Err(holdfast_node::again("too many logins are in progress; try again"));
        }
        let issuer = core.login_definitions(&request.role).await?.1.issuer.unwrap_or_default();
        holdfast_oidc::relay(&issuer, &request.form).await.map_err(|it| Status::failed_precondition(it.to_string()))
    }

    #[cfg(not(feature = "oidc"))]
    pub(super) async fn relay(&self, _: &Core, _: &RelayLoginRequest) -> Result<RelayLoginResponse, Status> {
        Err(Status::failed_precondition(OMITTED))
    }

    #[cfg(not(feature = "oidc"))]
    pub(super) async fn identify(&self, _: &Core, _: &Caller, _: &LogInRequest) -> Result<Identity, Status> {
        Err(Status::failed_precondition(OMITTED))
    }
}
