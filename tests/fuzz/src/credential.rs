//! Credential files, the claims in a certificate, and join tokens.

use std::sync::LazyLock;

use holdfast_proto::security::Claims;
use holdfast_proto::security::claims::Grant;
use holdfast_security::authority::Signer;
use holdfast_security::{Credential, Token, show_time};
use prost::Message as _;

use crate::input::Input;

/// Generated, so that the corpus contains no private key.
static SIGNER: LazyLock<Signer> = LazyLock::new(|| Signer::generate(1, None).expect("a CA can be created"));
static VALID: LazyLock<Credential> = LazyLock::new(|| issue("web", Grant::Client(Default::default())));

fn issue(name: &str, grant: Grant) -> Credential {
    SIGNER.issue(name, grant, 60, std::slice::from_ref(SIGNER.authority())).expect("any grant can be signed")
}

/// The first byte says whether the rest is a token, claims, a file, or edits of a valid file.
pub(crate) fn run(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    match input.byte() {
        b't' => {
            let text = String::from_utf8_lossy(input.rest());
            assert!(text.parse::<Token>().iter().all(|token| text.to_lowercase().contains(&token.reveal())));
        }
        b'c' => {
            let Ok(Claims { name, grant: Some(grant), expires_s, .. }) = Claims::decode(input.rest()) else { return };
            assert!(!show_time(expires_s).is_empty());
            let credential = issue(&name, grant.clone());
            assert_eq!((&credential.claims().name, &credential.claims().grant), (&name, &Some(grant)));
        }
        b'f' => parse(input.rest()),
        _ => {
            let mut text = VALID.secret_pem().to_vec();
            while !input.is_empty() {
                let place = input.place() % text.len();
                text[place] = input.byte();
            }
            parse(&text);
        }
    }
}

fn parse(text: &[u8]) {
    if let Ok(credential) = Credential::parse(text) {
        assert_eq!(credential.secret_pem(), text);
        assert!(!format!("{credential:?} {}", credential.claims().scope()).contains("PRIVATE KEY"));
    }
}
