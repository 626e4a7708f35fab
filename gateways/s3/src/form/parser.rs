//! Reads `multipart/form-data` in bounded memory. s3s would buffer the whole file.

use bytes::{Buf as _, Bytes, BytesMut};
use memchr::memmem;
use s3s::{S3Error, S3Result, s3_error};

use super::Form;
use crate::error::require;

/// Everything but the file. It is read before anyone is authenticated, so it must fit the memory of a connection.
const FIELDS_BYTES_MAX: usize = 32 << 10;
const FIELDS_MAX: usize = 200;
/// RFC 2046.
const BOUNDARY_BYTES_MAX: usize = 70;

fn malformed() -> S3Error {
    s3_error!(MalformedPOSTRequest, "The body is not complete multipart/form-data with fields in UTF-8.")
}

/// A parameter of a header. Browsers escape a quote as `%22`, and other clients with a backslash.
fn attribute(header: &str, wanted: &str) -> Option<String> {
    let (mut is_quoted, mut is_escaped) = (false, false);
    let parts = header.split(|it: char| {
        is_quoted ^= it == '"' && !is_escaped;
        is_escaped = it == '\\' && !is_escaped;
        it == ';' && !is_quoted
    });
    let value =
        parts.filter_map(|it| it.split_once('=')).find(|(name, _)| name.trim().eq_ignore_ascii_case(wanted))?.1.trim();
    Some(value.strip_prefix('"').and_then(|it| it.strip_suffix('"')).unwrap_or(value).replace("\\\"", "\""))
}

#[derive(PartialEq)]
enum State {
    /// The preamble, or a field after the file.
    Ignored,
    Boundary,
    Headers,
    Field(String),
    File,
    Epilogue,
}

/// Parses one body.
pub struct Parser {
    delimiter: Vec<u8>,
    state: State,
    input: BytesMut,
    /// The current headers or value.
    text: Vec<u8>,
    fields_bytes: usize,
    form: Form,
    has_file: bool,
}

impl Parser {
    /// Takes the boundary from the request's `Content-Type`.
    pub fn new(content_type: &str) -> S3Result<Self> {
        let boundary = attribute(content_type, "boundary").filter(|it| (1..=BOUNDARY_BYTES_MAX).contains(&it.len()));
        Ok(Self {
            delimiter: format!("\r\n--{}", boundary.ok_or_else(malformed)?).into_bytes(),
            state: State::Ignored,
            input: BytesMut::from("\r\n"),
            text: Vec::new(),
            fields_bytes: 0,
            form: Form::default(),
            has_file: false,
        })
    }

    /// The fields, once the file has begun.
    #[must_use]
    pub fn form(&self) -> Option<&Form> {
        self.has_file.then_some(&self.form)
    }

    /// Takes the next bytes of the body, and returns the next ones of the file.
    pub fn feed(&mut self, bytes: &[u8]) -> S3Result<Bytes> {
        self.input.extend_from_slice(bytes);
        let mut file = Bytes::new();
        loop {
            if self.state == State::Boundary {
                let Some(next) = self.input.get(..2) else { return Ok(file) };
                self.state = if next == b"--" { State::Epilogue } else { State::Headers };
            }
            let (content, end_bytes) = self.split();
            if self.state == State::File {
                file = content;
            } else {
                self.fields_bytes += content.len() + end_bytes;
                require!(
                    self.fields_bytes <= FIELDS_BYTES_MAX && self.form.fields.len() <= FIELDS_MAX,
                    MaxPostPreDataLengthExceededError,
                    "Apart from its file, a form can have 200 fields and 32 KiB."
                );
                self.text.extend_from_slice(&content);
            }
            if end_bytes == 0 {
                return Ok(file);
            }
            self.input.advance(end_bytes);
            self.end_section()?;
        }
    }

    /// The input that certainly belongs to the current section, and the length of its terminator if that follows.
    fn split(&mut self) -> (Bytes, usize) {
        let end: &[u8] = match self.state {
            State::Epilogue => return (self.input.split().freeze(), 0),
            State::Headers => b"\r\n\r\n",
            _ => &self.delimiter,
        };
        let undecided = (self.input.len().saturating_sub(end.len() - 1), 0);
        let (length, end_bytes) = memmem::find(&self.input, end).map_or(undecided, |at| (at, end.len()));
        (self.input.split_to(length).freeze(), end_bytes)
    }

    fn end_section(&mut self) -> S3Result<()> {
        let text = String::from_utf8(std::mem::take(&mut self.text)).map_err(|_| malformed());
        match std::mem::replace(&mut self.state, State::Boundary) {
            State::Headers => self.state = self.begin_part(&text?)?,
            State::Field(name) => {
                let text = text?;
                let agrees = *self.form.fields.entry(name.clone()).or_insert_with(|| text.clone()) == text;
                require!(agrees, InvalidArgument, "The form has two values for {}.", name.escape_debug());
            }
            _ => {}
        }
        Ok(())
    }

    fn begin_part(&mut self, headers: &str) -> S3Result<State> {
        let headers = headers.trim_start_matches([' ', '\t']).strip_prefix("\r\n").ok_or_else(malformed)?;
        let mut lines = headers.lines().filter_map(|line| line.split_once(':'));
        let (_, disposition) =
            lines.clone().find(|(name, _)| name.eq_ignore_ascii_case("content-disposition")).ok_or_else(malformed)?;
        let name = attribute(disposition, "name").ok_or_else(malformed)?.to_ascii_lowercase();
        if name != "file" {
            return Ok(if self.has_file || name.starts_with("x-ignore-") {
                State::Ignored
            } else {
                State::Field(name)
            });
        }
        require!(!self.has_file, IncorrectNumberOfFilesInPostRequest, "A form can upload only one file.");
        self.has_file = true;
        let file_type = lines.find(|(name, _)| name.eq_ignore_ascii_case("content-type"));
        self.form.file_type = file_type.map(|(_, value)| value.trim().to_owned());
        let path = attribute(disposition, "filename").unwrap_or_default();
        self.insert_file_name(path.rsplit(['/', '\\']).next().unwrap_or_default())?;
        Ok(State::File)
    }

    fn insert_file_name(&mut self, name: &str) -> S3Result<()> {
        const VARIABLE: &str = "${filename}";
        for value in self.form.fields.values_mut() {
            self.fields_bytes += value.matches(VARIABLE).count() * name.len();
            require!(
                self.fields_bytes <= FIELDS_BYTES_MAX,
                MaxPostPreDataLengthExceededError,
                "The file's name is too long."
            );
            *value = value.replace(VARIABLE, name);
        }
        Ok(())
    }

    /// Ends the body.
    pub fn finish(&self) -> S3Result<()> {
        if self.state == State::Epilogue { Ok(()) } else { Err(malformed()) }
    }
}
