//! Golden bytes, and rules of the specification that common clients do not exercise.

use super::negotiation::{Negotiation, Next};
use super::request::{Errno, Extent, Outcome, Request};
use super::{Device, Features};

const GO_A: &[u8] = b"\0\0\0\x01a\0\0";
const SELECT_A: &[u8] = b"\0\0\0\x01a\0\0\0\x01\0\0\0\x0fbase:allocation";
const ALL: Features = Features { structured_replies: true, block_status: true };

fn devices() -> [Device; 2] {
    [("a", false), ("b", true)].map(|(name, is_read_only)| Device {
        name: name.to_owned(),
        size_bytes: 1 << 16,
        block_bytes: 4096,
        is_read_only,
        is_shared: is_read_only,
    })
}

fn error_of((reply, next): (Vec<u8>, Next)) -> u8 {
    assert_eq!((reply[12], next), (0x80, Next::Option));
    reply[15]
}

#[test]
fn nothing_is_revealed_or_remembered_before_tls() {
    let devices = devices();
    let mut negotiation = Negotiation::new(3, &devices, true).unwrap();
    for (option, data) in [(3, &b""[..]), (6, GO_A), (7, GO_A), (8, b""), (10, SELECT_A), (99, b"")] {
        assert_eq!(error_of(negotiation.answer(option, data)), 5);
    }
    assert_eq!(negotiation.answer(1, b"a"), (Vec::new(), Next::Close));
    assert_eq!(negotiation.answer(5, b"").1, Next::StartTls);
    assert_eq!(error_of(negotiation.answer(5, b"")), 3);
    assert_eq!(negotiation.answer(7, GO_A).1, Next::Transmit(0, Features::default()));
}

#[test]
fn a_context_applies_to_one_export_until_the_next_selection() {
    let (devices, without) = (devices(), Features { block_status: false, ..ALL });
    let mut negotiation = Negotiation::new(3, &devices, false).unwrap();
    assert_eq!(error_of(negotiation.answer(10, SELECT_A)), 3);
    negotiation.answer(8, b"");
    negotiation.answer(10, SELECT_A);
    assert_eq!(negotiation.answer(7, GO_A).1, Next::Transmit(0, ALL));
    assert_eq!(negotiation.answer(1, b"b").1, Next::Transmit(1, without));
    assert_eq!(error_of(negotiation.answer(10, &SELECT_A[..20])), 3);
    assert_eq!(negotiation.answer(7, GO_A).1, Next::Transmit(0, without));
}

#[test]
fn an_old_client_gets_padding_and_only_a_single_export_is_the_default() {
    let devices = devices();
    let answer = |flags, devices| Negotiation::new(flags, devices, false).unwrap().answer(1, b"").0;
    assert_eq!(answer(3, &devices[..1]), b"\0\0\0\0\0\x01\0\0\x08\x6d");
    assert_eq!(answer(0, &devices[1..]), [&b"\0\0\0\0\0\x01\0\0\x01\x07"[..], &[0; 124]].concat());
    assert_eq!(answer(3, &devices), b"");
}

#[test]
fn replies_have_the_specified_bytes() {
    let request = Request::parse(b"\x25\x60\x95\x13\0\0\0\0-cookie-\0\0\0\0\0\0\0\x09\0\0\0\x02").unwrap().unwrap();
    let data = || Ok(Outcome::Data(vec!["x".into(), "y".into()]));
    let hole = Ok(Outcome::Extents(vec![Extent { length_bytes: 2, is_hole: true }]));
    let cases: [(_, _, &[u8]); 5] = [
        (data(), Features::default(), b"\x67\x44\x66\x98\0\0\0\0-cookie-xy"),
        (Err(Errno::Io), Features::default(), b"\x67\x44\x66\x98\0\0\0\x05-cookie-"),
        (data(), ALL, b"\x66\x8e\x33\xef\0\x01\0\x01-cookie-\0\0\0\x0a\0\0\0\0\0\0\0\x09xy"),
        (Err(Errno::Io), ALL, b"\x66\x8e\x33\xef\0\x01\x80\x01-cookie-\0\0\0\x06\0\0\0\x05\0\0"),
        (hole, ALL, b"\x66\x8e\x33\xef\0\x01\0\x05-cookie-\0\0\0\x0c\0\0\0\x01\0\0\0\x02\0\0\0\x03"),
    ];
    for (result, features, expected) in cases {
        assert_eq!(request.reply(result, features).concat(), expected);
    }
}
