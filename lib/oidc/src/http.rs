//! Requests to an issuer. They are bounded in time and size, and follow no redirect.

use std::net::IpAddr;
use std::time::Duration;

use base64_simd::STANDARD;
use holdfast_outbound::{Connection, StdError, authority, parse_url};
use http_body_util::{BodyExt as _, Limited};
use hyper::header::{AUTHORIZATION, HOST, HeaderValue, USER_AGENT};
use hyper::{Request, Response, StatusCode};
use oauth2::url::form_urlencoded::byte_serialize;
use serde_json::Value;
use tokio::time::timeout;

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

async fn send(request: Request<Vec<u8>>, authorities: &str) -> Result<Response<Vec<u8>>, Error> {
    let (mut head, body) = request.into_parts();
    let text = head.uri.to_string();
    let exchange = async {
        let url = check_url(&text)?;
        head.uri = url.path_and_query().map_or("/", |it| it.as_str()).parse()?;
        head.headers.insert(HOST, authority(&url).try_into()?);
        head.headers.insert(USER_AGENT, HeaderValue::from_static("Holdfast"));
        let mut connection = Connection::open_trusting(&url, authorities).await?;
        let response = connection.sender.send_request(Request::from_parts(head, body.into())).await?;
        let (head, body) = response.into_parts();
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await?.to_bytes();
        Ok::<_, StdError>(Response::from_parts(head, body.into()))
    };
    let response = timeout(TIMEOUT, Box::pin(exchange)).await.unwrap_or_else(|_| Err("it did not answer".into()));
    response.map_err(|error| Error::Fetch(text, error))
}

pub(crate) async fn get(url: &str, authorities: &str) -> Result<Vec<u8>, Error> {
    get_with_token(url, authorities, None).await
}

pub(crate) async fn get_with_token(url: &str, authorities: &str, token: Option<&str>) -> Result<Vec<u8>, Error> {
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
