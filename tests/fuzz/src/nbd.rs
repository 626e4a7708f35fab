//! Everything that an NBD client sends. The first byte decides whether the server requires TLS.

use bytes::Buf as _;
use holdfast_nbd::protocol::negotiation::{Negotiation, Next, parse_header};
use holdfast_nbd::protocol::request::{Command, Errno, Request};
use holdfast_nbd::protocol::{Device, Features, PAYLOAD_BYTES_MAX};

const EXPORT_NAME: u32 = 1;

pub(crate) fn run(mut input: &[u8]) {
    let devices = [("disk", false), ("base", true)].map(|(name, is_read_only)| Device {
        name: name.to_owned(),
        size_bytes: 1 << 30,
        block_bytes: 4096,
        is_read_only,
        is_shared: is_read_only,
    });
    if let Some((index, features)) = negotiate(&mut input, &devices) {
        assert!(features.structured_replies || !features.block_status);
        while request(&mut input, &devices[index], features).is_some() {}
    }
}

fn take<const N: usize>(input: &mut &[u8]) -> Option<[u8; N]> {
    input.split_off(..N)?.try_into().ok()
}

fn negotiate(input: &mut &[u8], devices: &[Device]) -> Option<(usize, Features)> {
    let mut lacks_tls = input.try_get_u8().ok()? & 1 == 1;
    let mut negotiation = Negotiation::new(input.try_get_u32().ok()?, devices, lacks_tls).ok()?;
    loop {
        let (option, length_bytes) = parse_header(&take(input)?).ok()?;
        assert!(length_bytes <= 64 << 10);
        let (replies, next) = negotiation.answer(option, input.split_off(..length_bytes)?);
        if option != EXPORT_NAME {
            assert!(count_replies(&replies, option) == 1 || !lacks_tls, "an export was revealed in plaintext");
        }
        match next {
            Next::Option => {}
            Next::StartTls => assert!(std::mem::take(&mut lacks_tls)),
            Next::Close => return None,
            Next::Transmit(index, features) => {
                assert!(!lacks_tls);
                return Some((index, features));
            }
        }
    }
}

/// The last reply, and no other, must be an acknowledgement or an error.
fn count_replies(mut replies: &[u8], option: u32) -> usize {
    assert_eq!((replies.get_u64(), replies.get_u32()), (0x0003_e889_0455_65a9, option));
    let (kind, length_bytes) = (replies.get_u32(), replies.get_u32());
    replies.advance(length_bytes as usize);
    assert_eq!(kind == 1 || kind >> 31 == 1, replies.is_empty());
    if replies.is_empty() { 1 } else { 1 + count_replies(replies, option) }
}

fn request(input: &mut &[u8], device: &Device, features: Features) -> Option<()> {
    let header = take(input)?;
    let request = Request::parse(&header).ok()??;
    assert!(request.payload_bytes() <= PAYLOAD_BYTES_MAX);
    if let Some(command) = request.check(device, features).ok().filter(|command| *command != Command::Flush) {
        assert!(request.length_bytes > 0 && request.offset + u64::from(request.length_bytes) <= device.size_bytes);
        assert!(!(command.is_change() && device.is_read_only));
        assert!(command != Command::Read || request.length_bytes <= PAYLOAD_BYTES_MAX);
    }
    assert_eq!(request.reply(Err(Errno::Io), features).concat()[8..16], header[8..16], "the cookie");
    input.split_off(..request.payload_bytes() as usize).map(drop)
}
