//! The first frame of a peer, and the refusal that may answer ours.

use holdfast_common::ClusterId;
use holdfast_transport::Identity;
use holdfast_transport::handshake::{Hello, HelloRefused, KNOWN_FEATURES, PROTOCOL_VERSION, explain, hello, judge};
use prost::Message;

use crate::input::Input;

const OURS: Identity = Identity { cluster: ClusterId([7; 16]) };

/// The first two bytes are a refusal's code, the rest is the header of a hello or of a refusal.
pub(crate) fn run(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    let code = u16::from_le_bytes([input.byte(), input.byte()]);
    let header = input.rest();
    // A refusal is told to people, whatever it says.
    assert!(!explain(OURS, code, header).to_string().is_empty());
    if let Ok(refused) = HelloRefused::decode(header) {
        assert_eq!(HelloRefused::decode(&refused.encode_to_vec()[..]), Ok(refused));
    }
    let Ok(theirs) = Hello::decode(header) else { return };
    assert_eq!(Hello::decode(&theirs.encode_to_vec()[..]).as_ref(), Ok(&theirs));
    let fits = theirs.version == PROTOCOL_VERSION
        && theirs.cluster == hello(OURS).cluster
        && theirs.required_features & !KNOWN_FEATURES == 0;
    let judged = judge(OURS, &theirs);
    assert_eq!(judged.is_ok(), fits, "{theirs:?} was judged {judged:?}");
    assert!(judged.is_err() || judged.is_ok_and(|features| features & !KNOWN_FEATURES == 0));
}
