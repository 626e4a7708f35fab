//! An S3 client, and the bucket of an object store (decision 41).
//!
//! This crate is internal: its API may change in any release.

mod bucket;
mod claim;
mod client;
mod element;
mod error;
mod s3;

pub use bucket::{Bucket, Fetched, Listing};
pub use claim::{Claim, Examination, examine};
pub use client::{Client, Request, Response};
pub use element::Element;
pub use error::{Error, Result};
pub use s3::{S3Bucket, StoreUrl};
