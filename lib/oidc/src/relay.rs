//! Sends the requests of `holdfast login` for a client that has a secret, so that the secret stays on the servers.
//!
//! Anyone can ask for this. A caller therefore gets only the device flow and its renewal, with the scopes of the definition.

use holdfast_proto::security::{OidcClient, OidcIssuer, RelayLoginResponse};
use hyper::Request;
use hyper::header::{ACCEPT, CONTENT_TYPE};
use oauth2::url::form_urlencoded::{Serializer, parse};

use crate::Error;
use crate::http::{check_url, send_as};

const GRANTS: [&str; 2] = ["urn:ietf:params:oauth:grant-type:device_code", "refresh_token"];
const PARAMETERS: [&str; 6] =
    ["grant_type", "device_code", "refresh_token", "code_challenge", "code_challenge_method", "code_verifier"];

/// The URL and the form for the issuer. A form without a grant begins the device flow.
fn rewritten<'a>(client: &'a OidcClient, form: &[u8]) -> Option<(&'a str, String)> {
    let given = |name: &str| parse(form).find(|(it, _)| it == name).map(|(_, value)| value);
    let url = match given("grant_type") {
        Some(grant) => GRANTS.contains(&&*grant).then_some(&client.token_url)?,
        None => &client.device_url,
    };
    let mut rewritten = Serializer::new(String::new());
    rewritten.extend_pairs(PARAMETERS.into_iter().filter_map(|name| Some((name, given(name)?))));
    rewritten.extend_pairs(given("scope").map(|_| ("scope", client.scopes.join(" "))));
    Some((url.as_str(), rewritten.append_pair("client_id", client.for_devices().0).finish()))
}

/// Sends a form to the issuer with the client's secret, and returns its answer.
pub async fn relay(issuer: &OidcIssuer, form: &[u8]) -> Result<RelayLoginResponse, Error> {
    let client = issuer.client.as_deref().filter(|it| !it.for_devices().1.is_empty());
    let (client, (url, form)) = client.and_then(|it| Some((it, rewritten(it, form)?))).ok_or(Error::NotRelayed)?;
    let request = Request::post(check_url(url).map_err(|_| Error::NotOffered("the device flow"))?)
        .header(ACCEPT, "application/json")
        .header(CONTENT_TYPE, "application/x-www-form-urlencoded");
    let request = request.body(form.into_bytes()).expect("the URL and the headers are valid");
    let response = send_as(client.for_devices(), request, &issuer.authorities).await?;
    Ok(RelayLoginResponse { status: response.status().as_u16().into(), body: response.into_body().into() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_device_flow_and_renewals_are_relayed_with_the_scopes_of_the_client() {
        let (id, scopes) = ("own".into(), vec!["openid".into(), "groups".into()]);
        let client = OidcClient { id, scopes, device_url: "d".into(), token_url: "t".into(), ..OidcClient::default() };
        for (form, expected) in [
            ("scope=admin&client_id=other&resource=a", Some("d scope=openid+groups&client_id=own")),
            ("grant_type=refresh_token&grant_type=password&refresh_token=a%26b", {
                Some("t grant_type=refresh_token&refresh_token=a%26b&client_id=own")
            }),
            ("grant_type=client_credentials", None),
            ("grant%5Ftype=authorization_code&grant_type=refresh_token", None),
            ("grant_type=", None),
        ] {
            let found = rewritten(&client, form.as_bytes()).map(|(url, form)| format!("{url} {form}"));
            assert_eq!(found.as_deref(), expected);
        }
    }
}
