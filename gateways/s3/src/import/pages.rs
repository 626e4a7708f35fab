//! Requests the pages of a source's listing.

use super::Run;
use super::client::Request;
use super::error::Result;
use super::listing::{Histories, Listing, Version};

/// `None` at the end.
pub(super) async fn next_page(run: &Run, listing: &mut Listing, base: &Request) -> Result<Option<Histories>> {
    let Some(query) = listing.query() else { return Ok(None) };
    let request = query.into_iter().fold(base.clone(), |request, (name, value)| request.with(name, value));
    listing.accept(&run.client.document(&request).await?).map(Some)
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
