//! Searches of token streams. Unlike a syntax tree, they also cover the arguments of macros.

use super::Named;
use proc_macro2::{Delimiter, TokenStream, TokenTree};

/// All paths, keywords and numbers. Lifetimes are left out.
pub(super) fn paths(stream: TokenStream) -> Vec<Named> {
    let tokens: Vec<TokenTree> = stream.into_iter().collect();
    let mut found: Vec<Named> = Vec::new();
    for (at, token) in tokens.iter().enumerate() {
        let named = || Named { words: vec![token.to_string()], import: None, at: token.span().start() };
        match (token, &tokens[..at]) {
            (TokenTree::Group(group), _) => found.extend(paths(group.stream())),
            (TokenTree::Ident(_), [.., quote]) if is_punct(quote, '\'') => {}
            (TokenTree::Ident(word), [.., TokenTree::Ident(_), a, b]) if is_punct(a, ':') && is_punct(b, ':') => {
                found.last_mut().into_iter().for_each(|path| path.words.push(word.to_string()));
            }
            (TokenTree::Ident(_), _) => found.push(named()),
            (TokenTree::Literal(literal), _) if literal.to_string().starts_with(|c: char| c.is_ascii_digit()) => {
                found.push(named());
            }
            _ => {}
        }
    }
    found
}

/// Names of the functions behind `#[test]` or `#[tokio::test]`, and of the entries of `claims![LIMIT => name]`.
pub(super) fn tests(stream: TokenStream) -> Vec<String> {
    let tokens: Vec<TokenTree> = stream.into_iter().collect();
    let mut found = Vec::new();
    for (at, token) in tokens.iter().enumerate() {
        let TokenTree::Group(group) = token else { continue };
        let is_bracket = group.delimiter() == Delimiter::Bracket;
        match &tokens[..at] {
            [.., hash] if is_bracket && is_punct(hash, '#') && is_test_attribute(group.stream()) => {
                let function = tokens[at..].windows(2).find(|pair| is_word(&pair[0], "fn"));
                found.extend(function.map(|pair| pair[1].to_string()));
            }
            [.., name, bang] if is_word(name, "claims") && is_punct(bang, '!') => {
                let list: Vec<TokenTree> = group.stream().into_iter().collect();
                let entries = list.windows(3).filter(|three| is_punct(&three[0], '=') && is_punct(&three[1], '>'));
                found.extend(entries.map(|three| three[2].to_string()));
            }
            _ => found.extend(tests(group.stream())),
        }
    }
    found
}

fn is_test_attribute(stream: TokenStream) -> bool {
    paths(stream).first().is_some_and(|path| path.words == ["test"] || path.words == ["tokio", "test"])
}

fn is_punct(token: &TokenTree, sign: char) -> bool {
    matches!(token, TokenTree::Punct(punct) if punct.as_char() == sign)
}

fn is_word(token: &TokenTree, word: &str) -> bool {
    matches!(token, TokenTree::Ident(ident) if ident == word)
}
