//! The facts about a Rust file that the house rules need, taken from its syntax tree and tokens.

mod tokens;

use proc_macro2::LineColumn;
use std::collections::BTreeSet;
use std::ops::Range;
use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{Attribute, Block, ItemUse, Signature, UseTree};

/// A path in the code. A lone identifier, keyword or number is a path of one word.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Named {
    pub(crate) words: Vec<String>,
    /// The name that a `use` gives it in its module.
    pub(crate) import: Option<String>,
    pub(crate) at: LineColumn,
}

/// Facts about one file.
#[derive(Debug, Default)]
pub(crate) struct Outline {
    /// Paths outside `#[cfg(test)]` code, in macro arguments too. Each leaf of an import is one.
    pub(crate) paths: Vec<Named>,
    /// Names of the test functions, and of the tests in a suite's list.
    pub(crate) tests: Vec<String>,
    /// Modules that are declared under `#[cfg(test)]`.
    pub(crate) test_modules: BTreeSet<String>,
    /// Length of each function that has a body, from `fn` to the closing brace.
    pub(crate) function_lines: Vec<usize>,
    test_code: Vec<Range<LineColumn>>,
}

impl Outline {
    /// Parses a file.
    pub(crate) fn of(text: &str) -> syn::Result<Self> {
        let stream: proc_macro2::TokenStream = text.parse()?;
        let mut reader = Reader::default();
        reader.visit_file(&syn::parse2(stream.clone())?);
        let Reader { mut outline, imports, .. } = reader;
        let is_in = |ranges: &[Range<LineColumn>], path: &Named| ranges.iter().any(|range| range.contains(&path.at));
        outline.paths.extend(tokens::paths(stream.clone()).into_iter().filter(|path| !is_in(&imports, path)));
        outline.paths.retain(|path| !is_in(&outline.test_code, path));
        outline.paths.sort_by_key(|path| path.at);
        outline.tests = tokens::tests(stream);
        Ok(outline)
    }

    /// Whether a line, counted from 1, belongs to `#[cfg(test)]` code.
    pub(crate) fn is_test_line(&self, line: usize) -> bool {
        self.test_code.iter().any(|range| (range.start.line..=range.end.line).contains(&line))
    }
}

#[derive(Default)]
struct Reader {
    outline: Outline,
    imports: Vec<Range<LineColumn>>,
    /// Whether the innermost node that is being visited has `#[cfg(test)]`.
    is_test_only: bool,
}

impl Reader {
    /// Visits a node that may have attributes, and records it if only tests have it.
    fn node<'a, T: Spanned>(&mut self, node: &'a T, visit: fn(&mut Self, &'a T)) {
        let outer = std::mem::take(&mut self.is_test_only);
        visit(self, node);
        if std::mem::replace(&mut self.is_test_only, outer) {
            self.outline.test_code.push(range(node));
        }
    }

    fn function(&mut self, signature: &Signature, body: &Block) {
        let (first, last) = (signature.fn_token.span.start().line, body.brace_token.span.close().end().line);
        self.outline.function_lines.push(last - first + 1);
    }

    fn import(&mut self, tree: &UseTree, prefix: &[String]) {
        let with = |word: String| {
            if word == "self" && !prefix.is_empty() { prefix.to_vec() } else { [prefix, &[word]].concat() }
        };
        let (words, alias) = match tree {
            UseTree::Path(path) => return self.import(&path.tree, &with(path.ident.to_string())),
            UseTree::Group(group) => return group.items.iter().for_each(|item| self.import(item, prefix)),
            UseTree::Name(name) => (with(name.ident.to_string()), None),
            UseTree::Rename(renamed) => (with(renamed.ident.to_string()), Some(renamed.rename.to_string())),
            UseTree::Glob(_) => (with("*".to_owned()), None),
        };
        let import = alias.or_else(|| words.last().cloned());
        self.outline.paths.push(Named { words, import, at: tree.span().start() });
    }
}

fn range(node: &impl Spanned) -> Range<LineColumn> {
    let span = node.span();
    span.start()..span.end()
}

fn is_cfg_test(attribute: &Attribute) -> bool {
    attribute.path().is_ident("cfg") && attribute.parse_args::<syn::Ident>().is_ok_and(|condition| condition == "test")
}

impl<'a> Visit<'a> for Reader {
    fn visit_attribute(&mut self, attribute: &'a Attribute) {
        self.is_test_only |= is_cfg_test(attribute);
    }

    fn visit_item(&mut self, item: &'a syn::Item) {
        self.node(item, visit::visit_item);
    }

    fn visit_impl_item(&mut self, item: &'a syn::ImplItem) {
        self.node(item, visit::visit_impl_item);
    }

    fn visit_trait_item(&mut self, item: &'a syn::TraitItem) {
        self.node(item, visit::visit_trait_item);
    }

    fn visit_field(&mut self, field: &'a syn::Field) {
        self.node(field, visit::visit_field);
    }

    fn visit_field_value(&mut self, field: &'a syn::FieldValue) {
        self.node(field, visit::visit_field_value);
    }

    fn visit_variant(&mut self, variant: &'a syn::Variant) {
        self.node(variant, visit::visit_variant);
    }

    fn visit_stmt(&mut self, statement: &'a syn::Stmt) {
        self.node(statement, visit::visit_stmt);
    }

    fn visit_arm(&mut self, arm: &'a syn::Arm) {
        self.node(arm, visit::visit_arm);
    }

    fn visit_item_mod(&mut self, module: &'a syn::ItemMod) {
        if module.attrs.iter().any(is_cfg_test) {
            self.outline.test_modules.insert(module.ident.to_string());
        }
        visit::visit_item_mod(self, module);
    }

    fn visit_item_use(&mut self, import: &'a ItemUse) {
        self.imports.push(range(import));
        self.import(&import.tree, &[]);
        visit::visit_item_use(self, import);
    }

    fn visit_item_fn(&mut self, function: &'a syn::ItemFn) {
        self.function(&function.sig, &function.block);
        visit::visit_item_fn(self, function);
    }

    fn visit_impl_item_fn(&mut self, function: &'a syn::ImplItemFn) {
        self.function(&function.sig, &function.block);
        visit::visit_impl_item_fn(self, function);
    }

    fn visit_trait_item_fn(&mut self, function: &'a syn::TraitItemFn) {
        function.default.iter().for_each(|body| self.function(&function.sig, body));
        visit::visit_trait_item_fn(self, function);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The imports, and the paths of several words.
    fn paths(code: &str) -> Vec<String> {
        let show = |named: &Named| match &named.import {
            Some(name) => Some(format!("{} = {name}", named.words.join("."))),
            None => (named.words.len() > 1).then(|| named.words.join(".")),
        };
        Outline::of(code).unwrap().paths.iter().filter_map(show).collect()
    }

    #[test]
    fn imports_are_expanded_to_their_leaves_and_macro_arguments_are_read() {
        let code =
            "pub(crate) use crate::{a, b::{self, C as D}, e::*};\nuse f::g;\nfn f() { super::h::<u8>(m!(self::i::J)) }";
        let found = ["crate.a = a", "crate.b = b", "crate.b.C = D", "crate.e.* = *", "f.g = g", "super.h", "self.i.J"];
        assert_eq!(paths(code), found);
    }

    #[test]
    fn comments_and_literals_name_nothing() {
        let code = "/// crate::a\n/* crate::b */ fn f(x: y) { f(\"crate::c\", r#\"crate::d\"#, b\"crate::e\", self.y, crate::z) }";
        assert_eq!(paths(code), ["crate.z"]);
    }

    #[test]
    fn test_only_code_is_left_out() {
        let code = "#[cfg(test)]\nmod bench;\n#[cfg(test)]\n#[rustfmt::skip]\nuse crate::a;\n\
            impl A {\n#[cfg(test)]\nfn inner() { crate::b() }\nfn kept() { #[cfg(test)] crate::c(); crate::d() }\n}\n\
            struct B { #[cfg(test)] e: crate::E, f: crate::F }\n#[cfg(not(test))]\nuse crate::g;";
        assert_eq!(paths(code), ["crate.d", "crate.F", "crate.g = g"]);
        let outline = Outline::of(code).unwrap();
        assert_eq!([2, 6, 8].map(|line| outline.is_test_line(line)), [true, false, true]);
        assert_eq!(outline.test_modules.into_iter().collect::<Vec<_>>(), ["bench"]);
    }

    #[test]
    fn only_functions_with_a_body_have_a_length() {
        let code = "fn one() {}\n/// Not counted.\nconst fn three() -> u32 {\n7\n}\nimpl A {\nasync fn two(&self) {\n}\n}\n\
            trait T {\nfn none(&self);\nfn four(\na: u32,\n) {\n}\n}";
        assert_eq!(Outline::of(code).unwrap().function_lines, [1, 3, 2, 4]);
    }
}
