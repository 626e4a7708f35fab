//! The settings of a bucket, parsed. Everything here is pure.

pub(crate) mod acl;
pub(crate) mod cors;
pub(crate) mod encryption;
pub(crate) mod lifecycle;
pub(crate) mod lock;
pub(crate) mod notification;
pub(crate) mod policy;

use bytes::Bytes;
use holdfast_proto::meta::Attr;
use holdfast_proto::object;
use s3s::{dto, s3_error, xml};

use crate::error::{Result, unavailable};

#[derive(Default)]
pub(crate) struct Settings {
    /// The directory that holds them, when they were read.
    pub(crate) directory: Option<Attr>,
    pub(crate) stored: object::Settings,
    /// Without the statements that the public access block suspends.
    pub(crate) policy: policy::Policy,
    pub(crate) has_public_policy: bool,
    pub(crate) public_access_block: dto::PublicAccessBlockConfiguration,
    pub(crate) cors: dto::CORSConfiguration,
    pub(crate) lifecycle: dto::BucketLifecycleConfiguration,
    pub(crate) transition_minimum: Option<&'static str>,
    pub(crate) notification: dto::NotificationConfiguration,
}

impl Settings {
    pub(crate) fn parse(bucket: &str, directory: Option<Attr>, stored: object::Settings) -> Result<Self> {
        let policy = if stored.policy.is_empty() { Ok(policy::Policy::default()) } else { stored.policy.parse() };
        let mut policy = policy.map_err(|error| s3_error!(MalformedPolicy, "{}", error))?.for_bucket(bucket);
        let public_access_block: dto::PublicAccessBlockConfiguration = from_xml(&stored.public_access_block)?;
        let has_public_policy = policy.is_public();
        if has_public_policy && public_access_block.restrict_public_buckets == Some(true) {
            policy.restrict_to_named_principals();
        }
        Ok(Self {
            directory,
            policy,
            has_public_policy,
            public_access_block,
            cors: from_xml(&stored.cors)?,
            lifecycle: from_xml(&stored.lifecycle)?,
            transition_minimum: lifecycle::transition::stored_minimum(&stored.lifecycle),
            notification: from_xml(&stored.notification)?,
            stored,
        })
    }

    pub(crate) fn is_versioned(&self) -> bool {
        self.stored.versioning() != object::Versioning::Unversioned
    }
}

pub(crate) fn from_xml<T: Default + for<'a> xml::Deserialize<'a>>(text: &[u8]) -> Result<T> {
    if text.is_empty() {
        Ok(T::default())
    } else {
        Ok(T::deserialize(&mut xml::Deserializer::new(text)).map_err(|_| s3_error!(MalformedXML))?)
    }
}

pub(crate) fn to_xml(document: &impl xml::Serialize) -> Result<Bytes> {
    let mut text = Vec::new();
    document.serialize(&mut xml::Serializer::new(&mut text)).map_err(unavailable)?;
    Ok(text.into())
}
