//! The wildcard patterns of policies. Unlike in other patterns, `${*}`, `${?}` and `${$}` stand for those characters. Pure.

use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Token {
    Any,
    One,
    Byte(u8),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Mode {
    Characters,
    IgnoringCase,
    /// `?` matches one byte, as in MinIO.
    Bytes,
}

#[derive(Debug, PartialEq)]
pub(super) struct Pattern {
    text: String,
    tokens: Vec<Token>,
    pub(super) mode: Mode,
}

/// The character of the escape with which the text begins, and the rest.
fn split_escape(text: &[u8]) -> Option<(u8, &[u8])> {
    match text {
        [b'$', b'{', byte @ (b'*' | b'?' | b'$'), b'}', rest @ ..] => Some((*byte, rest)),
        _ => None,
    }
}

/// Whether it has a `${` that begins no escape.
pub(super) fn has_variable(text: &str) -> bool {
    text.match_indices("${").any(|(at, _)| split_escape(&text.as_bytes()[at..]).is_none())
}

/// For a value without wildcards. `${$}` comes last, so that its result begins no escape.
pub(super) fn unescape(text: &str) -> String {
    text.replace("${*}", "*").replace("${?}", "?").replace("${$}", "$")
}

impl Pattern {
    pub(super) fn new(text: &str) -> Self {
        let (mut tokens, mut rest) = (Vec::new(), text.as_bytes());
        while let [first, after @ ..] = rest {
            let (token, next) = match (split_escape(rest), *first) {
                (Some((byte, after)), _) => (Token::Byte(byte), after),
                (None, b'*') => (Token::Any, after),
                (None, b'?') => (Token::One, after),
                (None, byte) => (Token::Byte(byte), after),
            };
            tokens.push(token);
            rest = next;
        }
        tokens.dedup_by(|a, b| *a == Token::Any && *b == Token::Any);
        Self { text: text.to_owned(), tokens, mode: Mode::Characters }
    }

    pub(super) fn ignoring_case(text: &str) -> Self {
        Self { mode: Mode::IgnoringCase, ..Self::new(text) }
    }

    pub(super) fn text(&self) -> &str {
        &self.text
    }

    /// Only the last `*` is ever retried, so the time is at most the product of the lengths.
    pub(super) fn matches(&self, text: &str) -> bool {
        let is_boundary = |at: &usize| self.mode == Mode::Bytes || text.is_char_boundary(*at);
        let after_one = |at: usize| (at + 1..text.len()).find(is_boundary).unwrap_or(text.len());
        let is_same = |a: u8, b: u8| a == b || (self.mode == Mode::IgnoringCase && a.eq_ignore_ascii_case(&b));
        let (mut index, mut at, mut last_star) = (0, 0, None);
        while let Some(&byte) = text.as_bytes().get(at) {
            (index, at) = match (self.tokens.get(index), last_star) {
                (Some(Token::Any), _) if index + 1 == self.tokens.len() => return true,
                (Some(Token::Any), _) => *last_star.insert((index + 1, at)),
                (Some(Token::One), _) => (index + 1, after_one(at)),
                (Some(Token::Byte(wanted)), _) if is_same(*wanted, byte) => (index + 1, at + 1),
                (_, Some((next, from))) => *last_star.insert((next, after_one(from))),
                (_, None) => return false,
            };
        }
        self.tokens[index..].iter().all(|it| *it == Token::Any)
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use wildmatch::WildMatch;

    use super::*;

    /// All texts of up to four of these characters.
    fn texts(characters: &str) -> Vec<String> {
        let longer = |all: &Vec<String>| {
            Some(Vec::from_iter(all.iter().flat_map(|text| characters.chars().map(move |it| format!("{text}{it}")))))
        };
        std::iter::successors(Some(vec![String::new()]), longer).take(5).flatten().collect()
    }

    #[test]
    fn without_escapes_it_matches_as_wildmatch_does() {
        let subjects = texts("aéè*");
        for text in texts("aé*?") {
            let (ours, theirs) = (Pattern::new(&text), WildMatch::new(&text));
            for subject in &subjects {
                assert_eq!(ours.matches(subject), theirs.matches(subject), "{text} {subject}");
            }
        }
    }

    #[test]
    fn an_escape_matches_only_its_character() {
        let pattern = Pattern::new("${*}${?}${$}{*}");
        assert_eq!(["*?${a}", "a?${a}", "*a${a}", "*?*"].map(|it| pattern.matches(it)), [true, false, false, false]);
        assert_eq!(unescape(pattern.text()), "*?${*}");
        assert_eq!(["${$}{a}", "$a", "${a}", "${*"].map(has_variable), [false, false, true, true]);
    }
}
