//! Completes an ID token from its issuer's UserInfo endpoint (OpenID Connect Core 5.3), where some issuers keep the groups.

use base64_simd::URL_SAFE_NO_PAD;
use holdfast_proto::security::OidcIssuer;
use ring::digest::{SHA256, SHA384, SHA512, digest};
use serde_json::Value;

use crate::claims::is_thin;
use crate::http::get;
use crate::{Claims, Error, Refusal};

/// The access token that was issued with an ID token.
#[derive(Clone, Copy)]
pub enum AccessToken<'a> {
    /// This process has got both from the issuer.
    Received(&'a str),
    /// A caller has sent both. It counts only if the ID token has its hash: for another client, the issuer may state other groups.
    Presented(&'a str),
}

impl<'a> AccessToken<'a> {
    fn belonging_to(self, all: &Value) -> Option<&'a str> {
        match self {
            Self::Received(token) => Some(token),
            Self::Presented(token) => {
                let hashes = [&SHA256, &SHA384, &SHA512].map(|algorithm| digest(algorithm, token.as_bytes()));
                let mut halves = hashes.iter().map(|hash| &hash.as_ref()[..hash.as_ref().len() / 2]);
                halves.any(|half| all["at_hash"] == URL_SAFE_NO_PAD.encode_to_string(half)).then_some(token)
            }
        }
    }
}

/// The token's own claims stay as they are.
fn merge(all: &mut Value, response: &[u8]) -> Result<(), Error> {
    let found = serde_json::from_slice::<Value>(response).ok().filter(|it| it["sub"] == all["sub"]);
    let (Some(Value::Object(found)), Some(all)) = (found, all.as_object_mut()) else { return Err(Error::Malformed) };
    for (name, value) in found {
        all.entry(name).or_insert(value);
    }
    Ok(())
}

/// `all` is the content of a verified token.
pub(crate) async fn complete(mut all: Value, issuer: &OidcIssuer, access: AccessToken<'_>) -> Result<Claims, Refusal> {
    let url = issuer.client.as_ref().map(|it| it.userinfo_url.as_str()).filter(|it| !it.is_empty());
    let Some((url, token)) = url.zip(access.belonging_to(&all)).filter(|_| is_thin(&all, issuer)) else {
        return Claims::new(all, issuer);
    };
    let merged = get(url, &issuer.authorities, Some(token)).await.and_then(|it| merge(&mut all, &it));
    let merged = merged.inspect_err(|error| tracing::warn!(%error, "cannot get the user information of a login"));
    let mut claims = Claims::new(all, issuer)?;
    claims.is_partial = merged.is_err();
    Ok(claims)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_presented_access_token_counts_only_with_its_hash() {
        // The first half of the SHA-256 of "abc".
        let all = json!({"at_hash": "ungWv48Bz-pBQUDeXa4iIw"});
        assert_eq!(["abc", "abd"].map(|it| AccessToken::Presented(it).belonging_to(&all)), [Some("abc"), None]);
        assert_eq!(AccessToken::Presented("abc").belonging_to(&json!({})), None);
    }

    #[test]
    fn user_information_only_adds_claims_of_the_same_subject() {
        let mut all = json!({"sub": "ann", "aud": "s3"});
        for response in [r#"{"sub": "bob", "groups": ["ops"]}"#, r#"{"groups": ["ops"]}"#, "[]", "a.b.c"] {
            assert!(merge(&mut all, response.as_bytes()).is_err());
        }
        merge(&mut all, br#"{"sub": "ann", "aud": "other", "groups": ["staff"]}"#).unwrap();
        assert_eq!(all, json!({"sub": "ann", "aud": "s3", "groups": ["staff"]}));
    }
}
