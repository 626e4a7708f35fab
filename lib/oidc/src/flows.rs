//! Gets a person's tokens, as an OAuth 2.0 client: by device flow (RFC 8628), or by a code with PKCE (RFC 7636).

use std::pin::Pin;

use holdfast_outbound::StdError;
use holdfast_proto::security::{OidcClient, OidcIssuer, RelayLoginResponse};
use hyper::StatusCode;
use hyper::header::CONTENT_TYPE;
use oauth2::basic::{
    BasicErrorResponse, BasicErrorResponseType, BasicRevocationErrorResponse, BasicTokenIntrospectionResponse,
    BasicTokenType,
};
use oauth2::{
    AuthUrl, AuthorizationCode, ClientId, CsrfToken, DeviceAuthorizationUrl, EndpointNotSet, EndpointSet,
    ErrorResponse, ExtraTokenFields, HttpRequest, HttpResponse, PkceCodeChallenge, PkceCodeVerifier, RedirectUrl,
    RefreshToken, RequestTokenError, Scope, StandardDeviceAuthorizationResponse, StandardRevocableToken,
    StandardTokenResponse, TokenResponse as _, TokenUrl,
};
use serde::{Deserialize, Serialize};

use crate::Error;
use crate::http::send_as;

#[derive(Clone, Debug, Deserialize, Serialize)]
struct IdToken {
    id_token: Option<String>,
}

impl ExtraTokenFields for IdToken {}

type Response = StandardTokenResponse<IdToken, BasicTokenType>;
type Client<HasTokenUrl = EndpointSet> = oauth2::Client<
    BasicErrorResponse,
    Response,
    BasicTokenIntrospectionResponse,
    StandardRevocableToken,
    BasicRevocationErrorResponse,
    EndpointNotSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointNotSet,
    HasTokenUrl,
>;

/// The result of a login, or of its renewal. It is not verified.
#[derive(Default)]
pub struct Tokens {
    /// The ID token. A renewal need not bring one, and then this is the access token.
    pub identity: String,
    /// The access token, for the UserInfo endpoint.
    pub access: String,
    /// The token for the next renewal, unless the last one stays valid.
    pub refresh: Option<String>,
}

impl From<Response> for Tokens {
    fn from(response: Response) -> Self {
        let access = response.access_token().secret().clone();
        let identity = response.extra_fields().id_token.as_ref().unwrap_or(&access).clone();
        Self { identity, access, refresh: response.refresh_token().map(|it| it.secret().clone()) }
    }
}

impl<T: ErrorResponse> From<RequestTokenError<Self, T>> for Error {
    fn from(error: RequestTokenError<Self, T>) -> Self {
        match error {
            RequestTokenError::ServerResponse(refusal) => Self::Refused(refusal.to_string()),
            RequestTokenError::Request(error) => error,
            // These may quote the response.
            RequestTokenError::Parse(..) | RequestTokenError::Other(_) => Self::Malformed,
        }
    }
}

/// Whether the issuer objects to the parameters of a request, and has thus not acted on it.
fn is_invalid<T>(outcome: &Result<T, RequestTokenError<Error, BasicErrorResponse>>) -> bool {
    use BasicErrorResponseType::{InvalidRequest, InvalidScope};
    matches!(outcome, Err(RequestTokenError::ServerResponse(it)) if matches!(it.error(), InvalidRequest | InvalidScope))
}

type Pending<'a, T, E> = Pin<Box<dyn Future<Output = Result<T, E>> + Send + 'a>>;

/// Passes a form to a volume manager, which calls [`relay`](crate::relay) with it.
pub type Relay = Box<dyn Fn(Vec<u8>) -> Pending<'static, RelayLoginResponse, StdError> + Send + Sync>;

/// Sends the requests of oauth2.
struct Http {
    id: String,
    secret: String,
    authorities: String,
    relay: Option<Relay>,
}

impl Http {
    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, Error> {
        let Some(relay) = &self.relay else {
            let mut response = send_as((&self.id, &self.secret), request, &self.authorities).await?;
            // Some releases of Dex do not declare their JSON, which oauth2 would refuse.
            response.headers_mut().remove(CONTENT_TYPE);
            return Ok(response);
        };
        let RelayLoginResponse { status, body } = relay(request.into_body()).await.map_err(Error::Relay)?;
        let mut response = HttpResponse::new(body.into());
        let status = u16::try_from(status).ok().and_then(|it| StatusCode::from_u16(it).ok());
        *response.status_mut() = status.ok_or(Error::Malformed)?;
        Ok(response)
    }
}

impl<'a> oauth2::AsyncHttpClient<'a> for Http {
    type Error = Error;
    type Future = Pending<'a, HttpResponse, Error>;

    fn call(&'a self, request: HttpRequest) -> Self::Future {
        Box::pin(self.send(request))
    }
}

/// The start of a login in a browser.
#[derive(Serialize)]
pub struct Authorization {
    /// The page of the issuer.
    pub url: String,
    /// The browser must check that it comes back with this.
    pub state: String,
    /// The secret that the code must be redeemed with.
    pub verifier: String,
}

/// The registered client of an issuer.
pub struct Flows<'a> {
    client: Client,
    settings: &'a OidcClient,
    http: Http,
}

impl<'a> Flows<'a> {
    /// Fails unless the issuer has a client.
    pub fn of(issuer: &'a OidcIssuer) -> Result<Self, Error> {
        let url = issuer.client.as_deref().and_then(|it| Some((it, TokenUrl::new(it.token_url.clone()).ok()?)));
        let (settings, url) = url.ok_or(Error::NotOffered("logins"))?;
        let client = Client::<EndpointNotSet>::new(ClientId::new(settings.id.clone())).set_token_uri(url);
        let [id, secret, authorities] = [&settings.id, &settings.secret, &issuer.authorities].map(String::clone);
        Ok(Self { client, settings, http: Http { id, secret, authorities, relay: None } })
    }

    /// Sends the requests through `relay`, if the client has a secret that this process was not told.
    #[must_use]
    pub fn with_relay(mut self, relay: Relay) -> Self {
        self.http.relay = self.settings.is_relayed.then_some(relay);
        self
    }

    fn scopes(&self) -> impl Iterator<Item = Scope> {
        self.settings.scopes.iter().cloned().map(Scope::new)
    }

    /// Passes a URL and a code to `show`, and waits until the user has confirmed them or they have expired.
    pub async fn by_device(&self, show: impl FnOnce(&str, &str)) -> Result<Tokens, Error> {
        let url = DeviceAuthorizationUrl::new(self.settings.device_url.clone());
        let client =
            self.client.clone().set_device_authorization_url(url.map_err(|_| Error::NotOffered("the device flow"))?);
        let request = || client.exchange_device_code().add_scopes(self.scopes());
        let mut begun = request().request_async(&self.http).await;
        // Keycloak can require PKCE, which RFC 8628 lacks. It is the second attempt, because others refuse a needless verifier.
        let proof = is_invalid(&begun).then(PkceCodeChallenge::new_random_sha256);
        if let Some((challenge, _)) = &proof {
            let request = request().add_extra_param("code_challenge", challenge.as_str());
            begun = request.add_extra_param("code_challenge_method", "S256").request_async(&self.http).await;
        }
        let begun: StandardDeviceAuthorizationResponse = begun?;
        show(
            begun.verification_uri_complete().map_or(begun.verification_uri(), |it| it.secret()),
            begun.user_code().secret(),
        );
        let mut request = client.exchange_device_access_token(&begun);
        if let Some((_, verifier)) = &proof {
            request = request.add_extra_param("code_verifier", verifier.secret().as_str());
        }
        Ok(request.request_async(&self.http, tokio::time::sleep, None).await?.into())
    }

    /// Renews a login.
    pub async fn refresh(&self, token: String) -> Result<Tokens, Error> {
        let token = RefreshToken::new(token);
        let request = || self.client.exchange_refresh_token(&token);
        // Without the scopes, Okta and Entra ID may leave out the ID token or its claims. Others refuse one that was not granted.
        let mut renewed = request().add_scopes(self.scopes()).request_async(&self.http).await;
        if is_invalid(&renewed) {
            renewed = request().request_async(&self.http).await;
        }
        Ok(renewed?.into())
    }

    fn returning_to(&self, url: String) -> Result<Client, Error> {
        let url = RedirectUrl::new(url).map_err(|_| Error::NotOffered("this redirect URL"))?;
        Ok(self.client.clone().set_redirect_uri(url))
    }

    /// Begins a login that returns to `redirect_url` with a code. It is never renewed, so it asks for no offline access.
    pub fn authorize(&self, redirect_url: String) -> Result<Authorization, Error> {
        let url = AuthUrl::new(self.settings.authorization_url.clone())
            .map_err(|_| Error::NotOffered("logins in a browser"))?;
        let (client, (challenge, verifier)) =
            (self.returning_to(redirect_url)?.set_auth_uri(url), PkceCodeChallenge::new_random_sha256());
        let scopes = self.scopes().filter(|scope| scope.as_str() != "offline_access");
        let request = client.authorize_url(CsrfToken::new_random).add_scopes(scopes).set_pkce_challenge(challenge);
        let (url, state) = request.add_extra_param("nonce", nonce_of(verifier.secret())).url();
        Ok(Authorization { url: url.into(), state: state.into_secret(), verifier: verifier.into_secret() })
    }

    /// Completes that login. The caller must compare the token's `nonce` with [`nonce_of`] the verifier.
    pub async fn redeem(&self, redirect_url: String, code: String, verifier: String) -> Result<Tokens, Error> {
        let client = self.returning_to(redirect_url)?;
        let request =
            client.exchange_code(AuthorizationCode::new(code)).set_pkce_verifier(PkceCodeVerifier::new(verifier));
        Ok(request.request_async(&self.http).await?.into())
    }
}

/// Binds a token to the browser that has begun its login, even if the issuer ignores PKCE.
#[must_use]
pub fn nonce_of(verifier: &str) -> String {
    hex::encode(ring::digest::digest(&ring::digest::SHA256, format!("nonce {verifier}").as_bytes()))
}
