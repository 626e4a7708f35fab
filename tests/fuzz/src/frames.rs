//! A stream of frames, as a connection reads it.

use bytes::BufMut;
use holdfast_transport::frame::{Decoder, Frame, FrameError, Head, Kind};
use holdfast_transport::{BODY_BYTES_MAX, HEADER_BYTES_MAX};

use crate::input::Input;

const KINDS: [Kind; 9] = [
    Kind::Hello,
    Kind::Request,
    Kind::Response,
    Kind::Refusal,
    Kind::OneWay,
    Kind::Push,
    Kind::Ping,
    Kind::Pong,
    Kind::Cancel,
];

/// The first byte says whether the rest is the stream, or how to write one whose headers have right checksums.
pub(crate) fn run(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    let stream = if input.is_set() { written(input) } else { input.rest().to_vec() };
    let whole = decoded(&stream, usize::MAX);
    assert_eq!(whole, decoded(&stream, 7), "how a stream is cut changes what it says");
    let again: Vec<u8> = whole.0.iter().flat_map(encoded).collect();
    assert!(stream.starts_with(&again), "a frame that was taken is not what was sent");
    assert_eq!(whole.1.is_ok(), again.len() == stream.len(), "bytes were left out");
}

fn written(mut input: Input<'_>) -> Vec<u8> {
    let mut stream = Vec::new();
    while !input.is_empty() {
        let kind = input.pick(&KINDS);
        let (method, stream_id) = (u16::from(input.byte()), input.number());
        let (header_bytes, body_bytes, time) = (input.number32(), input.number32(), input.number32());
        let has_checksum = method % 2 == 1;
        let head = Head { kind, method, stream: stream_id, header_bytes, body_bytes, time, has_checksum };
        // A peer may say more than it sends.
        let [header, body] = [header_bytes, body_bytes].map(|length| input.take(length as usize).to_vec().into());
        stream.extend(encoded(&Frame { head, header, body }));
    }
    stream
}

/// The frames of a stream that comes in pieces of this length, and how it ends.
fn decoded(stream: &[u8], piece_bytes: usize) -> (Vec<Frame>, Result<(), FrameError>) {
    let mut decoder = Decoder::new(HEADER_BYTES_MAX, BODY_BYTES_MAX);
    let (mut frames, mut rest) = (Vec::new(), stream);
    loop {
        match decoder.next_frame() {
            Ok(Some(frame)) => frames.push(frame),
            Ok(None) if rest.is_empty() => return (frames, decoder.finish()),
            Ok(None) => {
                let mut space = decoder.space();
                let taken = piece_bytes.min(space.remaining_mut()).min(rest.len());
                assert!(taken > 0, "there is no place for what comes");
                space.put_slice(&rest[..taken]);
                rest = &rest[taken..];
            }
            Err(error) => {
                assert_eq!(decoder.next_frame(), Err(error), "an error must stay");
                return (frames, Err(error));
            }
        }
    }
}

fn encoded(Frame { head, header, body }: &Frame) -> Vec<u8> {
    let checksum = head.has_checksum.then(|| head.checksum(header, std::slice::from_ref(body)).to_vec());
    [&head.encode()[..], header, &checksum.unwrap_or_default(), body].concat()
}
