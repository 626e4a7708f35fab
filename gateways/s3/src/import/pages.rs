//! Requests the pages of a source's listing, and the facts about one key.

use holdfast_objects::Element;
use hyper::HeaderMap;

use super::Run;
use super::client::Request;
use super::error::Result;
use super::listing::{Histories, Listing, Version, is_latest_certain, promote};
use crate::guard::header;

/// `None` at the end.
pub(super) async fn next_page(run: &Run, listing: &mut Listing, base: &Request) -> Result<Option<Histories>> {
    let Some(query) = listing.query() else { return Ok(None) };
    let request = query.into_iter().fold(base.clone(), |request, (name, value)| request.with(name, value));
    let (headers, body) = run.client.fetch(&request).await?;
    listing.is_ordered = header(&headers, "server") == Some(crate::SERVER_NAME);
    listing.accept(&Element::parse(&body)?).map(Some)
}

pub(super) async fn listed_history(run: &Run, key: &str) -> Result<Option<Vec<Version>>> {
    let (mut listing, base) = (Listing::new(run.has_versions), Request::get(&run.source).with("prefix", key));
    while let Some(mut keys) = next_page(run, &mut listing, &base).await? {
        if let Some(versions) = keys.remove(key) {
            return Ok(Some(versions));
        }
    }
    Ok(None)
}

/// The headers of the object that the source serves under a key.
pub(super) async fn served(run: &Run, key: &str) -> Result<Option<HeaderMap>> {
    match run.client.fetch(&Request::get(&format!("{}/{key}", run.source)).head()).await {
        Err(error) if error.has_status(&[400, 404, 405]) => Ok(None),
        found => Ok(Some(found?.0)),
    }
}

/// Puts the version that the source serves first. With `trusts`, a listing that is consistent needs no request.
pub(super) async fn settle_latest(run: &Run, key: &str, versions: &mut [Version], trusts: bool) -> Result<()> {
    if !run.has_versions || (trusts && is_latest_certain(versions)) {
        return Ok(());
    }
    let headers = match served(run, key).await {
        // An object that cannot be read is reported when it is copied.
        Err(error) if !error.is_general() => return Ok(()),
        headers => headers?,
    };
    let is_served = |it: &Version| {
        headers.as_ref().map_or(it.is_marker, |headers| {
            let has_etag = || header(headers, "etag").is_some_and(|etag| etag.trim_matches('"') == it.etag);
            !it.is_marker && header(headers, "x-amz-version-id").map_or_else(has_etag, |id| id == it.id)
        })
    };
    if let Some(position) = versions.iter().position(is_served) {
        promote(versions, position);
    }
    Ok(())
}
