//! Requests to an issuer. They are bounded in time and size, and follow no redirect.

use std::net::IpAddr;
use std::pin::Pin;
use std::time::Duration;

use holdfast_outbound::{Connection, StdError, authority, parse_url};
use http_body_util::{BodyExt as _, Limited};
use hyper::header::{HOST, HeaderValue, USER_AGENT};
use hyper::{Request, Response, StatusCode};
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

/// Sends the requests of oauth2, and trusts these CAs.
pub(crate) struct Http(pub(crate) String);

impl<'a> oauth2::AsyncHttpClient<'a> for Http {
    type Error = Error;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Vec<u8>>, Error>> + Send + 'a>>;

    fn call(&'a self, request: Request<Vec<u8>>) -> Self::Future {
        Box::pin(send(request, &self.0))
    }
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
    let failed = |error| Error::Fetch(url.to_owned(), error);
    let request = Request::get(check_url(url).map_err(failed)?).body(Vec::new()).expect("the URL is valid");
    match send(request, authorities).await? {
        response if response.status() == StatusCode::OK => Ok(response.into_body()),
        response => Err(failed(format!("it answered {}", response.status()).into())),
    }
}
