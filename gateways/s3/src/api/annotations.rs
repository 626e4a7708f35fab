//! The parameter `metadata=true`, with which MinIO's clients ask for headers and tags in a listing. s3s has no fields for them.

use std::sync::Arc;

use holdfast_proto::object::{Header, Tag};
use hyper::http::request::Parts;
use parking_lot::Mutex;
use quick_xml::escape::partial_escape;
use urlencoding::encode;

use crate::access::Caller;
use crate::auth::{IN_QUERY, Identity};
use crate::guard::parameter;
use crate::store::{Bucket, Entry};

/// A page ends early at this size, to fit the memory of a listing.
const PAGE_BYTES: usize = 256 << 10;

#[derive(Default)]
struct Page {
    /// The XML to add to each object, in the order of the listing.
    elements: Vec<String>,
    size_bytes: usize,
}

/// The handler fills it, and the router inserts it into the response.
#[derive(Clone, Default)]
pub(crate) struct Annotations(Arc<Mutex<Page>>);

/// `None` if the name is not valid in XML. Clients expect user metadata as `X-Amz-Meta-Name`.
fn header_element(header: &Header) -> Option<String> {
    let (is_custom, mut name) = (header.name.starts_with("x-amz-meta-"), String::new());
    for letter in header.name.chars() {
        let begins_word = name.is_empty() || name.ends_with('-');
        name.push(if is_custom && begins_word { letter.to_ascii_uppercase() } else { letter });
    }
    let value = String::from_utf8_lossy(&header.value).replace(['\u{fffe}', '\u{ffff}'], "\u{fffd}");
    let is_valid = name.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_.".contains(&it));
    is_valid.then(|| format!("<{name}>{}</{name}>", partial_escape(value.as_str())))
}

fn tags_element(tags: &[Tag]) -> String {
    let pairs: Vec<_> = tags.iter().map(|tag| format!("{}={}", encode(&tag.key), encode(&tag.value))).collect();
    format!("<UserTags>{}</UserTags>", pairs.join("&amp;"))
}

impl Annotations {
    pub(crate) fn requested_by(request: &Parts) -> Option<Self> {
        // Version 2 does not sign the parameter, so the holder of a link could add it.
        let proof = request.extensions.get::<Identity>()?.proof.as_ref();
        let is_v2_link = proof.is_some_and(|it| it.version == "AWS" && it.place == IN_QUERY);
        (parameter(&request.uri, "metadata")? == "true" && !is_v2_link).then(Self::default)
    }

    /// Notes as much as the caller could read from the object itself. Returns whether the page has room for more.
    pub(super) fn add(&self, caller: &Caller, bucket: &Bucket, entry: &Entry) -> bool {
        if entry.is_prefix() || entry.record.is_delete_marker {
            return true;
        }
        let mut xml = String::new();
        if caller.permit_entry("GetObject", bucket, entry).is_ok() {
            let headers: String = entry.record.headers.iter().filter_map(header_element).collect();
            xml.extend(["<UserMetadata>", headers.as_str(), "</UserMetadata>"]);
        }
        if !entry.record.tags.is_empty() && caller.permit_entry("GetObjectTagging", bucket, entry).is_ok() {
            xml.push_str(&tags_element(&entry.record.tags));
        }
        let mut page = self.0.lock();
        page.size_bytes += xml.len();
        page.elements.push(xml);
        page.size_bytes < PAGE_BYTES
    }

    /// `None` if the body lists no objects. Keys are escaped, so they cannot contain a tag.
    pub(crate) fn insert_into(&self, body: &[u8]) -> Option<String> {
        let elements = std::mem::take(&mut self.0.lock().elements);
        let mut rest = str::from_utf8(body).ok().filter(|_| !elements.is_empty())?;
        let end = if rest.contains("</Contents>") { "</Contents>" } else { "</Version>" };
        let mut output = String::new();
        for element in elements {
            let (object, after) = rest.split_once(end)?;
            output.extend([object, element.as_str(), end]);
            rest = after;
        }
        Some(output + rest)
    }
}
