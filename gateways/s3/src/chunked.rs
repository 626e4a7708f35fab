//! Bounds the chunks of an `aws-chunked` body, because s3s buffers each one whole. Pure.
//!
//! A signed chunk that is too large is refused. Unsigned chunks are split, because some SDKs send a whole object as one.

use bytes::Bytes;

/// The largest signed chunk. SDKs send 64 or 128 KiB.
pub const SIGNED_BYTES_MAX: u64 = 1 << 20;
const LINE_BYTES_MAX: usize = 128;

/// The framing is invalid, or exceeds a limit.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid aws-chunked body, or a signed chunk larger than 1 MiB")]
pub struct BadChunk;

#[derive(Debug, Default)]
enum State {
    #[default]
    Header,
    Data {
        left_bytes: u64,
    },
    DataEnd,
    /// s3s bounds them.
    Trailers,
}

/// Filters one body.
#[derive(Debug, Default)]
pub struct Filter {
    state: State,
    is_signed: bool,
    line: Vec<u8>,
}

impl Filter {
    /// Takes the next bytes, and returns those to pass on.
    pub fn feed(&mut self, mut input: Bytes) -> Result<Vec<Bytes>, BadChunk> {
        let mut output = Vec::new();
        while !input.is_empty() {
            match self.state {
                State::Trailers => output.push(std::mem::take(&mut input)),
                State::Data { left_bytes } => {
                    let data = input.split_to(usize::try_from(left_bytes).unwrap_or(usize::MAX).min(input.len()));
                    let left_bytes = left_bytes - data.len() as u64;
                    self.state = if left_bytes == 0 { State::DataEnd } else { State::Data { left_bytes } };
                    match self.is_signed {
                        true => output.push(data),
                        false => output.extend([format!("{:x}\r\n", data.len()).into(), data, "\r\n".into()]),
                    }
                }
                State::Header | State::DataEnd => {
                    let length = input.iter().position(|byte| *byte == b'\n').map_or(input.len(), |end| end + 1);
                    if self.line.len() + length > LINE_BYTES_MAX {
                        return Err(BadChunk);
                    }
                    self.line.extend(input.split_to(length));
                    if self.line.ends_with(b"\n") {
                        let line = std::mem::take(&mut self.line);
                        self.state = self.after_line(&line).ok_or(BadChunk)?;
                        output.extend((self.is_signed || matches!(self.state, State::Trailers)).then(|| line.into()));
                    }
                }
            }
        }
        Ok(output)
    }

    fn after_line(&mut self, line: &[u8]) -> Option<State> {
        let line = str::from_utf8(line).ok()?.strip_suffix("\r\n")?;
        if matches!(self.state, State::DataEnd) {
            return line.is_empty().then_some(State::Header);
        }
        let digits = line.split(';').next().filter(|digits| digits.bytes().all(|byte| byte.is_ascii_hexdigit()))?;
        self.is_signed = digits != line;
        match u64::from_str_radix(digits, 16).ok()? {
            0 => Some(State::Trailers),
            // s3s reads eight digits, and ignores the rest.
            size if self.is_signed && (size > SIGNED_BYTES_MAX || digits.len() > 8) => None,
            left_bytes => Some(State::Data { left_bytes }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filtered(pieces: &[&'static str]) -> Result<String, BadChunk> {
        let mut filter = Filter::default();
        pieces.iter().map(|piece| Ok(String::from_utf8(filter.feed((*piece).into())?.concat()).unwrap())).collect()
    }

    #[test]
    fn unsigned_chunks_are_split_and_signed_ones_are_bounded() {
        assert_eq!(
            filtered(&["5\r", "\nab", "cde\r\n0\r\nx:y\r\n\r\n"]).unwrap(),
            "2\r\nab\r\n3\r\ncde\r\n0\r\nx:y\r\n\r\n"
        );
        let signed = ["5;s\r\nab", "cde\r", "\n0;s\r\n\r\n"];
        assert_eq!(filtered(&signed).unwrap(), signed.concat());
        for bad in ["100001;s\r\n", "000000010;s\r\n", "+1\r\n", "\r\n", "1\r\nab\r\n", "1\n"] {
            assert_eq!(filtered(&[bad]), Err(BadChunk), "{bad:?}");
        }
        assert_eq!(filtered(&["0"; 200]), Err(BadChunk));
    }
}
