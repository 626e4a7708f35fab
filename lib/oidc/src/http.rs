//! Requests to an issuer. They are bounded in time and size, and follow no redirect.

use std::net::IpAddr;
use std::time::Duration;

use base64_simd::STANDARD;
use holdfast_outbound::{Client, StdError, Trust, parse_url};
use hyper::header::{AUTHORIZATION, HeaderValue, USER_AGENT};
use hyper::{Request, Response, StatusCode};
use oauth2::url::form_urlencoded::byte_serialize;
use serde_json::Value;

use crate::Error;

const TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_BYTES_MAX: usize = 256 << 10;

/// Refuses a URL that would expose tokens or keys to the network.
pub(crate) fn check_url(text: &str) -> Result<hyper::Uri, StdError> {
    let url = parse_url(text)?;
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    let is_local = host == "localhost" || host.parse().is_ok_and(|it: IpAddr| it.is_loopback());
    if is_local || url.scheme_str() == Some("https") {
        Ok(url)
    } else {
        Err("only an issuer on loopback may use plain HTTP".into())
    }
}

/// Posts a form for a client, with its secret if it has one.
///
/// The secret goes into the form, because Dex's device flow reads only that. An issuer that refuses it there gets it in a header.
pub(crate) async fn send_as(
    (id, secret): (&str, &str),
    mut request: Request<Vec<u8>>,
    authorities: &str,
) -> Result<Response<Vec<u8>>, Error> {
    if secret.is_empty() {
        return send(request, authorities).await;
    }
    let [id, secret] = [id, secret].map(|it| String::from_iter(byte_serialize(it.as_bytes())));
    let mut with_secret = request.clone();
    with_secret.body_mut().extend(format!("&client_secret={secret}").bytes());
    let response = send(with_secret, authorities).await?;
    let is_refused = match serde_json::from_slice::<Value>(response.body()).unwrap_or_default()["error"].as_str() {
        Some(error) => error == "invalid_client",
        None => response.status() == StatusCode::UNAUTHORIZED,
    };
    if !is_refused {
        return Ok(response);
    }
    let basic = format!("Basic {}", STANDARD.encode_to_string(format!("{id}:{secret}")));
    request.headers_mut().insert(AUTHORIZATION, basic.try_into().expect("Base64 is a valid value"));
    send(request, authorities).await
}

/// `authorities` in PEM replace the system's, unless there are none.
async fn send(mut request: Request<Vec<u8>>, authorities: &str) -> Result<Response<Vec<u8>>, Error> {
    let url = request.uri().to_string();
    let failed = |error| Error::Fetch(url.clone(), error);
    check_url(&url).map_err(failed)?;
    request.headers_mut().insert(USER_AGENT, HeaderValue::from_static("Holdfast"));
    let client = Client::direct(if authorities.is_empty() { Trust::System } else { Trust::Only(authorities.into()) });
    let response = Box::pin(client.fetch(request.map(Into::into), TIMEOUT, RESPONSE_BYTES_MAX)).await;
    Ok(response.map_err(failed)?.map(Into::into))
}

pub(crate) async fn get(url: &str, authorities: &str, token: Option<&str>) -> Result<Vec<u8>, Error> {
    let failed = |error| Error::Fetch(url.to_owned(), error);
    let mut request = Request::get(check_url(url).map_err(failed)?).body(Vec::new()).expect("the URL is valid");
    if let Some(token) = token {
        let bearer = format!("Bearer {token}").try_into().map_err(|_| Error::Malformed)?;
        request.headers_mut().insert(AUTHORIZATION, bearer);
    }
    match send(request, authorities).await? {
        response if response.status() == StatusCode::OK => Ok(response.into_body()),
        response => Err(failed(format!("it answered {}", response.status()).into())),
    }
}
