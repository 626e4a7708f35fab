//! The order of a version listing. s3s writes all delete markers before all versions, but clients such as mc take each run of
//! entries with the same key for its whole history, and would delete the wrong versions.

use crate::payload::Slot;

/// Whether each entry is a delete marker. The handler sets it, and the router applies it to the response.
#[derive(Clone, Default)]
pub(crate) struct VersionOrder(Slot<Vec<bool>>);

/// Splits the text into the part before a run of elements, the run, and the rest. Keys are escaped, so they cannot contain a tag.
fn split_run<'a>(xml: &'a str, start: &str, end: &str) -> Option<[&'a str; 3]> {
    let (before, rest) = xml.split_at(xml.find(start)?);
    let (run, after) = rest.split_at(rest.rfind(end)? + end.len());
    Some([before, run, after])
}

impl VersionOrder {
    pub(super) fn set(&self, is_marker: Vec<bool>) {
        self.0.put(is_marker);
    }

    /// `None` unless the body lists both versions and delete markers.
    pub(crate) fn apply_to(&self, body: &[u8]) -> Option<String> {
        let order = self.0.take().filter(|order| order.contains(&true))?;
        let [head, markers, rest] = split_run(str::from_utf8(body).ok()?, "<DeleteMarker>", "</DeleteMarker>")?;
        let [middle, versions, tail] = split_run(rest, "<Version>", "</Version>")?;
        let mut markers = markers.split_inclusive("</DeleteMarker>");
        let mut versions = versions.split_inclusive("</Version>");
        let mut output = String::with_capacity(body.len());
        output.extend([head, middle]);
        for is_marker in order {
            output.push_str(if is_marker { markers.next()? } else { versions.next()? });
        }
        Some(output + tail)
    }
}
