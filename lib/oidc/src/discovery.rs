//! Reads an issuer's configuration when it is defined. Servers then contact only URLs that are part of its definition.

use holdfast_proto::security::{OidcClient, OidcIssuer};
use serde_json::Value;

use crate::Error;
use crate::http::{check_url, get};
use crate::keys::keys_of;

/// Requested where the issuer lists them: some issuers refuse an unknown scope, and others need these for groups and refresh tokens.
const OPTIONAL_SCOPES: [&str; 4] = ["email", "groups", "offline_access", "profile"];

fn complete(client: &mut OidcClient, found: &Value) -> Result<(), Error> {
    let url = |name: &str| match found[name].as_str() {
        Some(url) => check_url(url).map(|_| url.to_owned()).map_err(|error| Error::Fetch(url.to_owned(), error)),
        None => Ok(String::new()),
    };
    client.authorization_url = url("authorization_endpoint")?;
    client.device_url = url("device_authorization_endpoint")?;
    client.token_url = url("token_endpoint")?;
    // Logins can work without it.
    client.userinfo_url = url("userinfo_endpoint").unwrap_or_default();
    if client.scopes.is_empty() {
        let is_listed =
            |scope: &&str| found["scopes_supported"].as_array().is_some_and(|all| all.contains(&(*scope).into()));
        client.scopes = OPTIONAL_SCOPES.into_iter().filter(is_listed).map(str::to_owned).collect();
    }
    client.scopes.retain(|scope| scope != "openid");
    client.scopes.insert(0, "openid".to_owned());
    Ok(())
}

/// Finds the URLs of an issuer's keys and of its client's endpoints, and checks the keys.
pub async fn discover(mut issuer: OidcIssuer) -> Result<OidcIssuer, Error> {
    let lacks_keys = issuer.keys.is_empty() && issuer.keys_url.is_empty();
    if lacks_keys || issuer.client.is_some() {
        let url = format!("{}/.well-known/openid-configuration", issuer.url.trim_end_matches('/'));
        let found: Value = serde_json::from_slice(&get(&url, &issuer.authorities, None).await?).unwrap_or_default();
        let (name, keys_url) =
            found["issuer"].as_str().zip(found["jwks_uri"].as_str()).ok_or(Error::NoConfiguration(url))?;
        if name != issuer.url {
            return Err(Error::OtherName(name.to_owned()));
        }
        if lacks_keys {
            issuer.keys_url = keys_url.to_owned();
        }
        issuer.client.iter_mut().try_for_each(|client| complete(client, &found))?;
    }
    keys_of(&issuer).await.map(|_| issuer)
}
