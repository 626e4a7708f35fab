//! Searches, sorts and pages a list. Only the rows of the page become JSON. Pure.

use std::cmp::Ordering;

use serde::Deserialize;
use serde_json::{Value, json};

use crate::error::{Error, Result};

const PAGE_ROWS_DEFAULT: usize = 25;
pub(crate) const PAGE_ROWS_MAX: usize = 100;
const QUERY_BYTES_MAX: usize = 2048;

/// The query string of a GET.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Query {
    /// Words that must all occur, in any case.
    search: String,
    /// A field, with `-` before it for descending order.
    sort: String,
    /// From 0. A page beyond the end gives the last one.
    page: usize,
    size: Option<usize>,
    /// Restricts the view to one volume.
    pub(crate) volume: Option<String>,
    /// Restricts the view to one host.
    pub(crate) host: Option<String>,
    /// Allows a sleeping table to be woken.
    pub(crate) wake: bool,
    pub(crate) range_s: u32,
    /// The directory of a search, its grouping, and its expression.
    pub(crate) path: String,
    pub(crate) by: String,
    pub(crate) tests: String,
    /// The names of a search's snapshots, with commas between them.
    pub(crate) snapshots: String,
    /// How far ahead a purge is previewed.
    pub(crate) days: String,
}

impl Query {
    pub(crate) fn parse(text: &str) -> Result<Self> {
        if text.len() > QUERY_BYTES_MAX {
            return Err(Error::invalid("the query is too long"));
        }
        serde_urlencoded::from_str(text).map_err(Error::invalid)
    }

    pub(crate) fn covers_volume(&self, name: &str) -> bool {
        self.volume.as_ref().is_none_or(|volume| volume == name)
    }
}

struct Field<'a, T> {
    name: &'static str,
    is_searched: bool,
    value: Box<dyn Fn(T) -> Value + 'a>,
}

pub(crate) struct Listing<'a, T> {
    rows: Vec<T>,
    fields: Vec<Field<'a, T>>,
}

impl<'a, T: Copy> Listing<'a, T> {
    pub(crate) fn of(rows: impl IntoIterator<Item = T>) -> Self {
        Self { rows: rows.into_iter().collect(), fields: Vec::new() }
    }

    pub(crate) fn field<V: Into<Value>>(self, name: &'static str, value: impl Fn(T) -> V + 'a) -> Self {
        self.with(name, false, value)
    }

    /// A field that a search looks at.
    pub(crate) fn searched<V: Into<Value>>(self, name: &'static str, value: impl Fn(T) -> V + 'a) -> Self {
        self.with(name, true, value)
    }

    fn with<V: Into<Value>>(mut self, name: &'static str, is_searched: bool, value: impl Fn(T) -> V + 'a) -> Self {
        self.fields.push(Field { name, is_searched, value: Box::new(move |row| value(row).into()) });
        self
    }

    pub(crate) fn page(self, query: &Query) -> Result<Value> {
        let (search, size) =
            (query.search.to_lowercase(), query.size.unwrap_or(PAGE_ROWS_DEFAULT).clamp(1, PAGE_ROWS_MAX));
        let matching = self.rows.iter().copied().filter(|row| search.is_empty() || self.matches(*row, &search));
        let rows = self.sorted(matching, &query.sort)?;
        let page = query.page.min(rows.len().saturating_sub(1) / size);
        let shown: Value = rows.iter().skip(page * size).take(size).map(|row| self.render(*row)).collect();
        Ok(json!({ "rows": shown, "page": page, "size": size, "matching": rows.len(), "total": self.rows.len() }))
    }

    pub(crate) fn render(&self, row: T) -> Value {
        self.fields.iter().map(|field| (field.name, (field.value)(row))).collect()
    }

    fn matches(&self, row: T, search: &str) -> bool {
        let texts = self.fields.iter().filter(|field| field.is_searched).map(|field| match (field.value)(row) {
            Value::String(text) => text.to_lowercase(),
            Value::Null => String::new(),
            other => other.to_string(),
        });
        let text = texts.collect::<Vec<_>>().join(" ");
        search.split_whitespace().all(|word| text.contains(word))
    }

    /// Equal rows keep their order, so that pages do not overlap.
    fn sorted(&self, rows: impl Iterator<Item = T>, sort: &str) -> Result<Vec<T>> {
        if sort.is_empty() {
            return Ok(rows.collect());
        }
        let (name, is_descending) = sort.strip_prefix('-').map_or((sort, false), |name| (name, true));
        let field = self.fields.iter().find(|field| field.name == name);
        let field = field.ok_or_else(|| Error::Invalid(format!("cannot sort by '{name}'")))?;
        let mut keyed: Vec<_> = rows.map(|row| ((field.value)(row), row)).collect();
        keyed.sort_by(|(a, _), (b, _)| if is_descending { compare(b, a) } else { compare(a, b) });
        Ok(keyed.into_iter().map(|(_, row)| row).collect())
    }
}

/// Null is the lowest value. JSON has no NaN.
fn compare(a: &Value, b: &Value) -> Ordering {
    (a.as_f64(), a.as_str()).partial_cmp(&(b.as_f64(), b.as_str())).unwrap_or(Ordering::Equal)
}
