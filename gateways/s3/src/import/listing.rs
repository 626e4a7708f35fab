//! Turns the pages of a source's listing into the history of each key. Pure.

use holdfast_common::{Order, OrderedMap, OrderedSet};

use s3s::dto::{Timestamp, TimestampFormat};
use time::OffsetDateTime;

use super::element::Element;
use super::error::{Error, Result};

/// The versions of one key are held in memory.
pub(super) const VERSIONS_MAX: usize = 1_000_000;
pub(super) const NULL: &str = "null";

/// A version or a delete marker.
#[derive(Clone, Debug, Default)]
pub(super) struct Version {
    pub(super) id: String,
    /// Empty if the source has none, as SeaweedFS for an empty object. The copy then gets its MD5.
    pub(super) etag: String,
    pub(super) size_bytes: u64,
    pub(super) time_ns: i64,
    pub(super) is_marker: bool,
    pub(super) is_latest: bool,
    /// The source may have older versions that it does not list.
    pub(super) hides_older: bool,
}

/// Keys with their versions, the newest first.
pub(super) type Histories = OrderedMap<String, Vec<Version>>;

fn time_ns(text: &str) -> Result<i64> {
    let time = Timestamp::parse(TimestampFormat::DateTime, text).ok().map(OffsetDateTime::from);
    let time_ns = time.ok_or(Error::Malformed("an object has no time"))?.unix_timestamp_nanos();
    Ok(time_ns.max(0).try_into().unwrap_or(i64::MAX))
}

impl Version {
    fn of(element: &Element) -> Result<Self> {
        let is_marker = element.name == "DeleteMarker";
        let (size, etag) = if is_marker { ("0", "") } else { (element.get("Size"), element.get("ETag")) };
        Ok(Self {
            id: Some(element.get("VersionId")).filter(|id| !id.is_empty()).unwrap_or(NULL).to_owned(),
            etag: etag.trim_matches('"').to_owned(),
            size_bytes: size.parse().map_err(|_| Error::Malformed("an object has no size"))?,
            time_ns: time_ns(element.get("LastModified"))?,
            is_marker,
            is_latest: element.get("IsLatest") != "false",
            hides_older: false,
        })
    }
}

/// Some servers list delete markers apart from versions. Times decide only between the two kinds, since clocks can go back.
fn ordered(listed: Vec<Version>) -> Vec<Version> {
    let mut seen = OrderedSet::new();
    let (mut markers, mut objects): (Vec<_>, Vec<_>) =
        listed.into_iter().rev().enumerate().partition(|(_, it)| it.is_marker);
    let rank = |list: &[(usize, Version)]| list.last().map(|(position, it)| (it.time_ns, *position));
    let merged = std::iter::from_fn(|| if rank(&markers) > rank(&objects) { markers.pop() } else { objects.pop() });
    let mut all: Vec<_> = merged.map(|(_, it)| it).filter(|it| seen.insert(it.id.clone())).collect();
    // SeaweedFS marks a replaced null version as the latest too.
    all.order_by_key(|it| std::cmp::Reverse(it.is_latest.then_some(it.time_ns)));
    all
}

/// A listing in progress. The source may list keys in any order.
pub(super) struct Listing {
    has_versions: bool,
    /// The key and the version after which the next page begins; `None` at the end.
    after: Option<[String; 2]>,
    /// The key that may continue on the next page.
    unfinished: Histories,
}

impl Listing {
    pub(super) fn new(has_versions: bool) -> Self {
        Self { has_versions, after: Some(Default::default()), unfinished: Histories::new() }
    }

    /// The parameters of the next request.
    pub(super) fn query(&self) -> Option<Vec<(&'static str, &str)>> {
        let [key, version] = self.after.as_ref()?;
        let marker = if self.has_versions { "key-marker" } else { "marker" };
        let mut query = vec![("encoding-type", "url"), (marker, key.as_str()), ("version-id-marker", version.as_str())];
        query.retain(|(_, value)| !value.is_empty());
        query.extend(self.has_versions.then_some(("versions", "")));
        Some(query)
    }

    /// Returns the keys that this page completes.
    pub(super) fn accept(&mut self, page: &Element) -> Result<Histories> {
        let is_truncated: bool = page.get("IsTruncated").parse().map_err(|_| Error::Malformed("expected a listing"))?;
        let is_encoded = page.get("EncodingType") == "url";
        let decode = |text: &str| match is_encoded {
            true => urlencoding::decode(&text.replace('+', " "))
                .map(String::from)
                .map_err(|_| Error::Malformed("a key is not UTF-8")),
            false => Ok(text.to_owned()),
        };
        let (mut keys, mut last) = (std::mem::take(&mut self.unfinished), String::new());
        for element in page.children.iter().filter(|it| matches!(&*it.name, "Version" | "DeleteMarker" | "Contents")) {
            last = decode(element.get("Key"))?;
            let versions = keys.entry(last.clone()).or_default();
            if versions.len() <= VERSIONS_MAX {
                versions.push(Version::of(element)?);
            }
        }
        let before = self.after.take();
        if is_truncated {
            let marker = decode(page.get(if self.has_versions { "NextKeyMarker" } else { "NextMarker" }))?;
            // MinIO's marker is not a key.
            let unfinished = keys.remove_entry(&marker).or_else(|| keys.remove_entry(&last));
            self.unfinished.extend(unfinished.or_else(|| keys.pop_last()));
            let after = [if marker.is_empty() { last } else { marker }, page.get("NextVersionIdMarker").to_owned()];
            if after[0].is_empty() || before.as_ref() == Some(&after) {
                return Err(Error::Malformed("the listing does not advance"));
            }
            self.after = Some(after);
        }
        Ok(keys.into_iter().map(|(key, listed)| (key, ordered(listed))).collect())
    }
}

/// Parses a page of a listing, and returns the number of complete keys. For the fuzzer.
pub fn count_keys(page: &[u8]) -> Option<usize> {
    Some(Listing::new(true).accept(&Element::parse(page).ok()?).ok()?.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(next: &str, entries: &[(&str, &str, u8)]) -> Element {
        let mut text = format!("<R><EncodingType>url</EncodingType><IsTruncated>{}</IsTruncated>", !next.is_empty());
        for (kind, key, second) in entries {
            text += &format!("<{kind}><Key>{key}</Key><VersionId>{second}</VersionId><Size>0</Size>");
            text += "<IsLatest>false</IsLatest>";
            text += &format!("<LastModified>2020-01-01T00:00:0{second}.000Z</LastModified></{kind}>");
        }
        Element::parse(format!("{text}<NextKeyMarker>{next}</NextKeyMarker></R>").as_bytes()).unwrap()
    }

    #[test]
    fn a_history_is_joined_across_pages_and_kinds() {
        let mut listing = Listing::new(true);
        let first = page("b+%2B", &[("Version", "b+%2B", 4), ("Version", "b+%2B", 2), ("DeleteMarker", "a", 1)]);
        assert_eq!(listing.accept(&first).unwrap().into_keys().collect::<Vec<_>>(), ["a"]);
        let rest = listing.accept(&page("", &[("Version", "b+%2B", 2), ("DeleteMarker", "b+%2B", 3)])).unwrap();
        assert_eq!(rest["b +"].iter().map(|it| &*it.id).collect::<String>(), "432");
        assert!(listing.query().is_none());
    }

    #[test]
    fn the_newer_of_two_latest_versions_comes_first() {
        let latest = |time_ns: i64| Version { id: time_ns.to_string(), time_ns, is_latest: true, ..Version::default() };
        assert_eq!(ordered(vec![latest(1), latest(2)])[0].id, "2");
    }

    #[test]
    fn a_broken_listing_is_not_taken_for_an_empty_one() {
        for body in ["", "<html/>", "<R><IsTruncated>false</IsTruncated>", "<R><IsTruncated>true</IsTruncated></R>"] {
            assert_eq!(count_keys(body.as_bytes()), None, "{body}");
        }
    }
}
