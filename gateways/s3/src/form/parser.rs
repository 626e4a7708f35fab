//! Reads `multipart/form-data` in bounded memory. s3s would buffer the whole file.
//!
//! multer gets one piece of the body at a time. Given the body's stream, it would buffer all that is ready, and could not limit the
//! preamble and the headers of parts.

use std::convert::Infallible;
use std::mem;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::channel::mpsc::{UnboundedSender, unbounded};
use hyper::header::CONTENT_TYPE;
use mime_guess::Mime;
use multer::{Field, Multipart};
use s3s::{S3Error, S3Result, s3_error};

use super::Form;
use crate::error::require;
use crate::guard::header;

/// Everything but the file. It is read before anyone is authenticated, so it must fit the memory of a connection.
const FIELDS_BYTES_MAX: usize = 32 << 10;
const FIELDS_MAX: usize = 200;
/// RFC 2046.
const BOUNDARY_BYTES_MAX: usize = 70;

fn malformed() -> S3Error {
    s3_error!(MalformedPOSTRequest, "The body is not complete multipart/form-data with fields in UTF-8.")
}

fn too_large() -> S3Error {
    s3_error!(MaxPostPreDataLengthExceededError, "Apart from its file, a form can have 200 fields and 32 KiB.")
}

/// multer's own function refuses a boundary with `=` or `/` unless it is quoted.
fn boundary_of(content_type: &str) -> Option<&str> {
    let mut parameters = content_type.split(';').filter_map(|it| it.split_once('='));
    Some(parameters.find(|(name, _)| name.trim().eq_ignore_ascii_case("boundary"))?.1.trim().trim_matches('"'))
}

/// A parameter of a part's disposition. multer finds only names in lowercase, but RFC 2183 and MinIO allow any case.
fn parameter_in_any_case(part: &Field<'_>, name: &str) -> Option<String> {
    let as_media_type: Mime = format!("part/{}", header(part.headers(), "content-disposition")?).parse().ok()?;
    Some(as_media_type.get_param(name)?.to_string())
}

/// The destination of a part's content.
enum Content {
    Field { name: String, value: Vec<u8> },
    File,
    Ignored,
}

enum State {
    BeforePart,
    InPart(Box<Field<'static>>, Content),
    Epilogue,
}

/// Parses one body.
pub struct Parser {
    input: UnboundedSender<Result<Bytes, Infallible>>,
    parts: Multipart<'static>,
    state: State,
    /// The input that has not been returned as the file, and the file's name wherever it was inserted.
    fields_bytes: usize,
    form: Form,
    has_file: bool,
}

impl Parser {
    /// Takes the boundary from the request's `Content-Type`.
    pub fn new(content_type: &str) -> S3Result<Self> {
        let boundary = boundary_of(content_type).filter(|it| (1..=BOUNDARY_BYTES_MAX).contains(&it.len()));
        let (input, pieces) = unbounded();
        let parts = Multipart::new(pieces, boundary.ok_or_else(malformed)?);
        Ok(Self { input, parts, state: State::BeforePart, fields_bytes: 0, form: Form::default(), has_file: false })
    }

    /// The fields, once the file has begun.
    #[must_use]
    pub fn form(&self) -> Option<&Form> {
        self.has_file.then_some(&self.form)
    }

    /// Takes the next bytes of the body, and returns the next ones of the file.
    pub fn feed(&mut self, piece: Bytes) -> S3Result<Bytes> {
        self.fields_bytes += piece.len();
        // multer reads no epilogue, and a queued piece would pin the buffer that it came in.
        if !matches!(self.state, State::Epilogue) {
            self.input.unbounded_send(Ok(piece)).expect("`parts` holds the receiver");
        }
        let mut file = Vec::new();
        while self.advance(&mut file)? {}
        self.fields_bytes -= file.len();
        if self.fields_bytes <= FIELDS_BYTES_MAX { Ok(file.into()) } else { Err(too_large()) }
    }

    /// False if it needs more input, or has read the last part.
    fn advance(&mut self, file: &mut Vec<u8>) -> S3Result<bool> {
        match &mut self.state {
            State::BeforePart => {
                let Some(next) = self.parts.next_field().now_or_never() else { return Ok(false) };
                self.state =
                    next.map_err(|_| malformed())?.map_or(Ok(State::Epilogue), |part| self.begin_part(part))?;
            }
            State::InPart(part, content) => {
                let Some(next) = part.chunk().now_or_never() else { return Ok(false) };
                match (next.map_err(|_| malformed())?, content) {
                    (Some(chunk), Content::Field { value, .. }) => value.extend_from_slice(&chunk),
                    (Some(chunk), Content::File) => file.extend_from_slice(&chunk),
                    (Some(_), Content::Ignored) => {}
                    (None, _) => self.end_part()?,
                }
            }
            State::Epilogue => return Ok(false),
        }
        Ok(true)
    }

    fn begin_part(&mut self, part: Field<'static>) -> S3Result<State> {
        // multer would take a file name in another encoding for a missing one.
        let is_utf8 = part.headers().values().all(|it| str::from_utf8(it.as_bytes()).is_ok());
        let name = part.name().map(str::to_owned).or_else(|| parameter_in_any_case(&part, "name"));
        let name = name.filter(|_| is_utf8).ok_or_else(malformed)?.to_ascii_lowercase();
        let content = if name == "file" {
            self.begin_file(&part)?;
            Content::File
        } else if self.has_file || name.starts_with("x-ignore-") {
            Content::Ignored
        } else {
            Content::Field { name, value: Vec::new() }
        };
        Ok(State::InPart(Box::new(part), content))
    }

    fn begin_file(&mut self, part: &Field<'_>) -> S3Result<()> {
        const VARIABLE: &str = "${filename}";
        require!(!self.has_file, IncorrectNumberOfFilesInPostRequest, "A form can upload only one file.");
        self.has_file = true;
        self.form.file_type = part.headers().get(CONTENT_TYPE).and_then(|it| Some(it.to_str().ok()?.to_owned()));
        let path = part.file_name().map(str::to_owned).or_else(|| parameter_in_any_case(part, "filename"));
        let name = path.as_ref().and_then(|path| path.rsplit(['/', '\\']).next()).unwrap_or_default();
        let inserted_bytes: usize = self.form.fields.values().map(|it| it.matches(VARIABLE).count() * name.len()).sum();
        require!(inserted_bytes <= FIELDS_BYTES_MAX, MaxPostPreDataLengthExceededError, "The file's name is too long.");
        self.fields_bytes += inserted_bytes;
        self.form.fields.values_mut().for_each(|value| *value = value.replace(VARIABLE, name));
        Ok(())
    }

    fn end_part(&mut self) -> S3Result<()> {
        if let State::InPart(_, Content::Field { name, value }) = mem::replace(&mut self.state, State::BeforePart) {
            let value = String::from_utf8(value).map_err(|_| malformed())?;
            let agrees = *self.form.fields.entry(name.clone()).or_insert_with(|| value.clone()) == value;
            require!(agrees, InvalidArgument, "The form has two values for {}.", name.escape_debug());
        }
        if self.form.fields.len() <= FIELDS_MAX { Ok(()) } else { Err(too_large()) }
    }

    /// Ends the body.
    pub fn finish(&self) -> S3Result<()> {
        if matches!(self.state, State::Epilogue) { Ok(()) } else { Err(malformed()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const END: &str = "--b--\r\n";
    const TOO_LARGE: &str = "MaxPostPreDataLengthExceededError";

    fn part(name: &str, content: &str) -> String {
        format!("--b\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{content}\r\n")
    }

    fn file(name: &str, content: &str) -> String {
        part(&format!("file\"; filename=\"{name}"), content)
    }

    fn parse_in_pieces(body: &[u8], piece_bytes: usize) -> S3Result<(Form, Vec<u8>)> {
        let (mut parser, mut file) = (Parser::new("multipart/form-data; boundary=\"b\"")?, Vec::new());
        for piece in body.chunks(piece_bytes) {
            file.extend(parser.feed(Bytes::copy_from_slice(piece))?);
        }
        parser.finish().map(|()| (parser.form, file))
    }

    /// The result, or the code of the error. It must not depend on the size of the pieces.
    fn parse(body: &[u8]) -> Result<(Form, Vec<u8>), String> {
        let [whole, cut] =
            [usize::MAX, 3].map(|bytes| parse_in_pieces(body, bytes).map_err(|it| it.code().as_str().to_owned()));
        assert_eq!(whole, cut);
        whole
    }

    #[test]
    fn only_the_fields_before_the_file_count() {
        let content = "\r\n--c\r".repeat(10_000);
        let fields = ["preamble\r\n".to_owned(), part("Key", "up/${filename}"), part("x-ignore-a", "a")].concat();
        let body = [fields, file("C:\\a; %22é%22.txt", &content), part("submit", "Go"), END.into()].concat();
        let (form, data) = parse(body.as_bytes()).unwrap();
        assert_eq!(Vec::from_iter(form.fields), [("key".to_owned(), "up/a; %22é%22.txt".to_owned())]);
        assert!(data == content.as_bytes());
    }

    #[test]
    fn the_parameters_of_a_part_can_have_any_case() {
        let fields = part("key", "up/${filename}").replace("; name=", "; Name=");
        let file = file("C:\\Ab; é.txt", "data").replace("filename=", "FILENAME=");
        let (form, data) = parse([&fields, &file, END].concat().as_bytes()).unwrap();
        assert_eq!(form.field("key"), Some("up/Ab; é.txt"));
        assert_eq!(data, b"data");
    }

    #[test]
    fn everything_but_the_file_is_limited() {
        let (long, small) = ("x".repeat(FIELDS_BYTES_MAX), file("a", "data"));
        let fields = |count: usize| (0..count).map(|it| part(&it.to_string(), "")).collect::<String>();
        assert!(parse([&fields(FIELDS_MAX), &small, END].concat().as_bytes()).is_ok());
        for pieces in [
            [&long, "\r\n", &small, END],
            [&part("key", &long), &small, END, ""],
            [&file(&long, ""), END, "", ""],
            [&part("key", &"${filename}".repeat(200)), &file(&long[..200], ""), END, ""],
            [&fields(FIELDS_MAX + 1), &small, END, ""],
            [&small, &part("submit", &long), END, ""],
            [&small, END, &long, ""],
        ] {
            assert_eq!(parse(pieces.concat().as_bytes()).unwrap_err(), TOO_LARGE);
        }
    }

    #[test]
    fn a_body_must_be_complete_and_in_utf_8() {
        let latin = |body: String| Vec::from_iter((body + END).chars().map(|it| u8::try_from(it).unwrap()));
        let (truncated, unnamed) = (file("a", "data").into_bytes(), latin("--b\r\nA: b\r\n\r\nc\r\n".into()));
        for body in [truncated, unnamed, latin(file("é", "")), latin(part("key", "é"))] {
            assert_eq!(parse(&body).unwrap_err(), "MalformedPOSTRequest");
        }
    }

    #[test]
    fn a_boundary_has_1_to_70_bytes_and_needs_no_quotes() {
        assert_eq!(boundary_of("multipart/form-data; charset=utf-8; Boundary=a/b=="), Some("a/b=="));
        for boundary in [String::new(), format!("; boundary={}", "b".repeat(BOUNDARY_BYTES_MAX + 1))] {
            assert!(Parser::new(&format!("multipart/form-data{boundary}")).is_err());
        }
    }
}
