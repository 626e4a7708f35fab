//! Gets a person's tokens, as a public OAuth 2.0 client: by device flow (RFC 8628), or by a code with PKCE (RFC 7636).

use holdfast_proto::security::{OidcClient, OidcIssuer};
use oauth2::basic::{
    BasicErrorResponse, BasicRevocationErrorResponse, BasicTokenIntrospectionResponse, BasicTokenType,
};
use oauth2::{
    AuthUrl, AuthorizationCode, ClientId, CsrfToken, DeviceAuthorizationUrl, EndpointNotSet, EndpointSet,
    ErrorResponse, ExtraTokenFields, PkceCodeChallenge, PkceCodeVerifier, RedirectUrl, RefreshToken, RequestTokenError,
    Scope, StandardDeviceAuthorizationResponse, StandardRevocableToken, StandardTokenResponse, TokenResponse as _,
    TokenUrl,
};
use serde::{Deserialize, Serialize};

use crate::Error;
use crate::http::Http;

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
pub struct Tokens {
    /// The ID token. A renewal need not bring one, and then this is the access token.
    pub identity: String,
    /// The token for the next renewal, unless the last one stays valid.
    pub refresh: Option<String>,
}

impl From<Response> for Tokens {
    fn from(response: Response) -> Self {
        let identity = response.extra_fields().id_token.as_ref().unwrap_or(response.access_token().secret()).clone();
        Self { identity, refresh: response.refresh_token().map(|it| it.secret().clone()) }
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
        Ok(Self { client, settings, http: Http(issuer.authorities.clone()) })
    }

    fn scopes(&self) -> impl Iterator<Item = Scope> {
        self.settings.scopes.iter().cloned().map(Scope::new)
    }

    /// Passes a URL and a code to `show`, and waits until the user has confirmed them or they have expired.
    pub async fn by_device(&self, show: impl FnOnce(&str, &str)) -> Result<Tokens, Error> {
        let url = DeviceAuthorizationUrl::new(self.settings.device_url.clone());
        let client =
            self.client.clone().set_device_authorization_url(url.map_err(|_| Error::NotOffered("the device flow"))?);
        let begun: StandardDeviceAuthorizationResponse =
            client.exchange_device_code().add_scopes(self.scopes()).request_async(&self.http).await?;
        show(
            begun.verification_uri_complete().map_or(begun.verification_uri(), |it| it.secret()),
            begun.user_code().secret(),
        );
        let request = client.exchange_device_access_token(&begun);
        Ok(request.request_async(&self.http, tokio::time::sleep, None).await?.into())
    }

    /// Renews a login.
    pub async fn refresh(&self, token: String) -> Result<Tokens, Error> {
        let token = RefreshToken::new(token);
        Ok(self.client.exchange_refresh_token(&token).request_async(&self.http).await?.into())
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
