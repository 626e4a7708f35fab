//! Evaluates a request that nobody has sent, as a gateway would.

use std::sync::Arc;
use std::time::SystemTime;

use futures::future::BoxFuture;
use holdfast_admin::Admin;
use holdfast_proto::definitions::Kind;
use holdfast_proto::security::{S3Session, TokenClaim};
use holdfast_volume::Opener;
use hyper::{HeaderMap, Uri};

use crate::access::facts;
use crate::api::ACTIONS;
use crate::iam::directory::Directory;
use crate::iam::{Attempt, Principal};
use crate::import::{Error, open_bucket};
use crate::keys::Keys;
use crate::settings::policy::actions::supported;
use crate::settings::policy::conditions::fact_of;
use crate::settings::policy::named::NamedPolicy;

/// The caller of a [`Question`].
#[derive(Debug)]
pub enum Subject {
    /// An unsigned request.
    Anonymous,
    /// The key with this name.
    Key(String),
    /// A session of this role, whose token has these claims. A name may be repeated.
    Role(String, Vec<(String, String)>),
}

/// A hypothetical request.
#[derive(Debug)]
pub struct Question {
    /// Its caller.
    pub subject: Subject,
    /// The document of a session policy, or nothing.
    pub session_policy: String,
    /// Such as `s3:GetObject`.
    pub action: String,
    /// `BUCKET` or `BUCKET/KEY`.
    pub resource: String,
    /// Condition keys with their values. By default, the request comes now, from 127.0.0.1, with TLS.
    pub context: Vec<(String, String)>,
}

/// The answer to a [`Question`].
#[derive(Debug)]
pub struct Explanation {
    /// The decision.
    pub is_allowed: bool,
    /// The statement or right that determined the decision.
    pub reason: String,
    /// The named policies of the caller.
    pub policies: Vec<String>,
}

impl Question {
    fn principal(&self, directory: &Directory) -> Result<Principal, String> {
        if !self.session_policy.is_empty() {
            NamedPolicy::validate_for_session(&self.session_policy, ACTIONS).map_err(|error| error.to_string())?;
        }
        let session = S3Session { policy: self.session_policy.clone(), ..S3Session::default() };
        match &self.subject {
            Subject::Anonymous => Ok(Principal::default()),
            Subject::Key(name) => {
                let key = directory.keys.values().find(|key| key.name == *name);
                let key = key.ok_or_else(|| format!("no S3 key '{name}'; see 'holdfast s3 key list'"))?;
                Ok(directory.defined.principal(Some(key), &session))
            }
            Subject::Role(role, given) => {
                directory
                    .defined
                    .get(Kind::Role, role)
                    .ok_or_else(|| format!("no usable role '{role}'; see 'holdfast iam list'"))?;
                let values = |name: &str| Vec::from_iter(given.iter().filter(|it| it.0 == name).map(|it| it.1.clone()));
                let claims =
                    given.iter().map(|(name, _)| TokenClaim { name: name.clone(), values: values(name) }).collect();
                let subject = values("sub").pop().unwrap_or_default();
                Ok(directory.defined.principal(None, &S3Session { role: role.clone(), subject, claims, ..session }))
            }
        }
    }

    async fn answer(&self, admin: &Admin, opener: &Opener) -> Result<Explanation, Error> {
        let keys = Arc::new(Keys::new(admin.clone()));
        keys.refresh().await?;
        let principal = self.principal(&keys.directory()).map_err(Error::Impossible)?;
        let name = self.action.strip_prefix("s3:").unwrap_or(&self.action);
        let action = supported(ACTIONS).find(|it| it.eq_ignore_ascii_case(name));
        let action = action.ok_or_else(|| Error::Impossible(format!("no request needs the action s3:{name}")))?;
        let (address, time, uri, headers) =
            ([127, 0, 0, 1].into(), SystemTime::now(), Uri::default(), HeaderMap::new());
        let request = facts::Request {
            principal: &principal,
            proof: None,
            address,
            has_tls: true,
            time,
            operation: "",
            uri: &uri,
            headers: &headers,
        };
        let mut facts = request.facts();
        for (key, value) in &self.context {
            let (key, value) =
                fact_of(key, value).ok_or_else(|| Error::Impossible(format!("unknown condition key {key}")))?;
            facts.insert(key, value);
        }
        let minio = &request.for_minio(&facts);
        let is_bucket = admin.keys(true).await?.buckets.iter().any(|it| it.name == opener.volume);
        let mut settings = Arc::default();
        if is_bucket {
            let bucket = open_bucket(opener, keys).await?;
            settings = bucket.known_settings();
            holdfast_volume::close(&bucket.fs).await;
        }
        let (is_allowed, ground) =
            principal.judge(&settings.policy, Attempt { action, resource: &self.resource, facts: &facts, minio });
        let policies = principal.policies.iter().chain(&principal.imported).map(|(name, _)| name.clone()).collect();
        Ok(Explanation { is_allowed, reason: ground.to_string(), policies })
    }
}

/// `opener` opens the volume of the resource, for its bucket policy.
pub fn explain<'a>(
    question: &'a Question,
    admin: &'a Admin,
    opener: &'a Opener,
) -> BoxFuture<'a, Result<Explanation, Error>> {
    Box::pin(question.answer(admin, opener))
}
