//! Runs a negotiation on a connection. Reads are unbuffered, so no plaintext that follows STARTTLS is taken for encrypted input.

use std::io;
use std::sync::Arc;

use holdfast_serving::Stream;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::SemaphorePermit;

use crate::protocol::Features;
use crate::protocol::negotiation::{self, GREETING, Negotiation, Next, OPTION_HEADER_BYTES};
use crate::{Export, TlsAcceptor};

/// A client that is attached to an export.
pub(crate) struct Attached<'a> {
    pub(crate) stream: Stream,
    pub(crate) export: &'a Arc<Export>,
    pub(crate) features: Features,
    pub(crate) place: SemaphorePermit<'a>,
    /// Left for the caller to send, so that a handshake cannot fail or be cancelled once the client is attached.
    pub(crate) reply: Vec<u8>,
}

pub(crate) async fn send(stream: &mut Stream, bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes).await?;
    stream.flush().await
}

/// Returns `None` if the client leaves without an export.
pub(crate) async fn negotiate<'a>(
    mut stream: Stream,
    process: Option<&str>,
    exports: &'a [Arc<Export>],
    tls: Option<&TlsAcceptor>,
) -> io::Result<Option<Attached<'a>>> {
    send(&mut stream, GREETING).await?;
    let devices: Vec<_> = exports.iter().map(|export| export.device.clone()).collect();
    let mut negotiation = Negotiation::new(stream.read_u32().await?, &devices, tls.is_some())?;
    loop {
        let (option, data) = read_option(&mut stream).await?;
        let (reply, next) = match negotiation.answer(option, &data) {
            (reply, Next::Transmit(index, features)) => match exports[index].attach(process).await {
                Ok(place) => return Ok(Some(Attached { stream, export: &exports[index], features, place, reply })),
                Err(error) => negotiation::unavailable(option, &error.to_string()),
            },
            answer => answer,
        };
        send(&mut stream, &reply).await?;
        match (next, tls) {
            (Next::Option, _) => {}
            (Next::StartTls, Some(acceptor)) => stream = Box::new(acceptor.accept(stream).await?),
            _ => return stream.shutdown().await.map(|()| None),
        }
    }
}

async fn read_option(stream: &mut Stream) -> io::Result<(u32, Vec<u8>)> {
    let mut header = [0; OPTION_HEADER_BYTES];
    stream.read_exact(&mut header).await?;
    let (option, length_bytes) = negotiation::parse_header(&header)?;
    let mut data = vec![0; length_bytes];
    stream.read_exact(&mut data).await?;
    Ok((option, data))
}
