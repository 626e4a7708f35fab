//! The bucket of an object store, at S3, Google Cloud Storage or Azure Blob Storage (decision 41).
//!
//! This crate is internal: its API may change in any release.

mod bucket;
mod claim;
mod cloud;
mod element;
mod error;
mod examine;
mod key;
mod providers;
mod transport;
mod url;

pub use bucket::{Bucket, Fetched, Keeping, Listing};
pub use claim::Claim;
pub use cloud::CloudBucket;
pub use element::Element;
pub use error::{Error, Result};
pub use examine::{examine, locate};
pub use holdfast_outbound::certificates_in;
pub use key::{KeyError, decode_text, parse_key};
pub use url::StoreUrl;
