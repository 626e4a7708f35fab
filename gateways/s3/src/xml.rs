//! Reads the XML of requests strictly. Pure.
//!
//! s3s drops CDATA sections, stray text, attributes, some unknown elements and whatever follows the digits of a number. A lifecycle rule
//! would then delete more, or earlier, than it says. So s3s gets a document that has none of these.

use holdfast_objects::Element;
use quick_xml::events::Event;
use s3s::xml::{DeResult, Deserialize, Deserializer};
use s3s::{S3Error, StdError, s3_error};

use crate::error::require;

/// The elements that contain others, with the names of those. s3s checks how often each occurs.
const CONTAINERS: &[(&str, &[&str])] = &[
    ("CreateBucketConfiguration", &["LocationConstraint", "Tags"]),
    ("VersioningConfiguration", &["Status", "MfaDelete"]),
    ("Tagging", &["TagSet"]),
    ("TagSet", &["Tag"]),
    ("Tags", &["Tag"]),
    ("Tag", &["Key", "Value"]),
    ("Delete", &["Object", "Quiet"]),
    ("Object", &["Key", "VersionId", "ETag", "LastModifiedTime", "Size"]),
    ("CompleteMultipartUpload", &["Part"]),
    (
        "Part",
        &[
            "PartNumber",
            "ETag",
            "ChecksumCRC32",
            "ChecksumCRC32C",
            "ChecksumCRC64NVME",
            "ChecksumSHA1",
            "ChecksumSHA256",
        ],
    ),
    ("ObjectLockConfiguration", &["ObjectLockEnabled", "Rule"]),
    ("DefaultRetention", &["Mode", "Days", "Years"]),
    ("Retention", &["Mode", "RetainUntilDate"]),
    ("LegalHold", &["Status"]),
    ("RestoreRequest", &["Days", "GlacierJobParameters", "Tier", "Description"]),
    ("GlacierJobParameters", &["Tier"]),
    ("AccessControlPolicy", &["Owner", "AccessControlList"]),
    ("Owner", &["ID", "DisplayName"]),
    ("AccessControlList", &["Grant"]),
    ("Grant", &["Grantee", "Permission"]),
    ("Grantee", &["ID", "DisplayName", "EmailAddress", "URI"]),
    (
        "PublicAccessBlockConfiguration",
        &["BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets"],
    ),
    ("OwnershipControls", &["Rule"]),
    ("ServerSideEncryptionConfiguration", &["Rule"]),
    ("ApplyServerSideEncryptionByDefault", &["SSEAlgorithm", "KMSMasterKeyID"]),
    ("CORSConfiguration", &["CORSRule"]),
    ("CORSRule", &["ID", "AllowedOrigin", "AllowedMethod", "AllowedHeader", "ExposeHeader", "MaxAgeSeconds"]),
    ("LifecycleConfiguration", &["Rule"]),
    (
        "Rule",
        // s3s tells the kinds of rules apart.
        &[
            "DefaultRetention",
            "ObjectOwnership",
            "ApplyServerSideEncryptionByDefault",
            "BucketKeyEnabled",
            "ID",
            "Status",
            "Prefix",
            "Filter",
            "Expiration",
            "Transition",
            "NoncurrentVersionExpiration",
            "NoncurrentVersionTransition",
            "AbortIncompleteMultipartUpload",
        ],
    ),
    // s3s tells the filters of lifecycle rules and notifications apart.
    ("Filter", &["Prefix", "Tag", "ObjectSizeGreaterThan", "ObjectSizeLessThan", "And", "S3Key"]),
    ("And", &["Prefix", "Tag", "ObjectSizeGreaterThan", "ObjectSizeLessThan"]),
    ("Expiration", &["Days", "Date", "ExpiredObjectDeleteMarker"]),
    ("Transition", &["Days", "Date", "StorageClass"]),
    ("NoncurrentVersionExpiration", &["NoncurrentDays", "NewerNoncurrentVersions"]),
    ("NoncurrentVersionTransition", &["NoncurrentDays", "NewerNoncurrentVersions", "StorageClass"]),
    ("AbortIncompleteMultipartUpload", &["DaysAfterInitiation"]),
    ("NotificationConfiguration", &["QueueConfiguration", "TopicConfiguration"]),
    ("QueueConfiguration", &["Id", "Queue", "Event", "Filter"]),
    ("TopicConfiguration", &["Id", "Topic", "Event", "Filter"]),
    ("S3Key", &["FilterRule"]),
    ("FilterRule", &["Name", "Value"]),
];
const INTEGERS: [&str; 10] = [
    "Days",
    "Years",
    "NoncurrentDays",
    "DaysAfterInitiation",
    "NewerNoncurrentVersions",
    "ObjectSizeGreaterThan",
    "ObjectSizeLessThan",
    "Size",
    "PartNumber",
    "MaxAgeSeconds",
];
/// Valid in AWS.
const UNSUPPORTED: [&str; 4] = ["EventBridgeConfiguration", "CloudFunctionConfiguration", "Bucket", "Location"];

fn malformed(cause: impl std::fmt::Display) -> S3Error {
    s3_error!(MalformedXML, "The XML is invalid: {:.200}.", cause.to_string().escape_debug().to_string())
}

fn children_of(name: &str) -> Option<&'static [&'static str]> {
    CONTAINERS.iter().find(|(container, _)| *container == name).map(|(_, children)| *children)
}

/// Refuses the markup that an [`Element`] omits, except for comments, namespaces and a grantee's type.
fn check_markup(event: &Event<'_>, has_root: bool, body: &[u8]) -> Result<(), StdError> {
    match event {
        Event::Start(element) => {
            let name = String::from_utf8_lossy(element.name().0);
            if element.name().prefix().is_some() {
                return Err(format!("unexpected element {name}").into());
            }
            for attribute in element.attributes().with_checks(false) {
                let key = attribute?.key;
                if key.as_namespace_binding().is_none() && !(name == "Grantee" && key.0 == b"xsi:type") {
                    return Err(format!("the element {name} cannot have attributes").into());
                }
            }
            Ok(())
        }
        Event::Decl(declaration) if !has_root => {
            let is_utf8 = declaration.encoding().transpose()?.is_none_or(|name| name.eq_ignore_ascii_case(b"utf-8"));
            if is_utf8 || body.is_ascii() { Ok(()) } else { Err("the encoding must be UTF-8".into()) }
        }
        Event::Decl(_) | Event::DocType(_) | Event::PI(_) => {
            Err("document types and processing instructions are not supported".into())
        }
        _ => Ok(()),
    }
}

/// Checks an element and its descendants, and removes the white space between elements.
fn check_element(element: &mut Element, is_expected: bool) -> Result<(), S3Error> {
    let name = element.name.as_str();
    require!(!UNSUPPORTED.contains(&name), NotImplemented, "The element {} is not supported.", name);
    if !is_expected {
        return Err(malformed(format!("unexpected element {name}")));
    }
    let (allowed, text) = (children_of(name), element.text.trim_ascii());
    require!(!INTEGERS.contains(&name) || text.parse::<i64>().is_ok(), MalformedXML, "{} must be an integer.", name);
    if allowed.is_some() {
        require!(text.is_empty(), MalformedXML, "The element {} cannot contain text.", name);
        element.text.clear();
    }
    element.children.iter_mut().try_for_each(|child| {
        let is_expected = allowed.unwrap_or_default().contains(&child.name.as_str());
        check_element(child, is_expected)
    })
}

/// The same document, as known elements and escaped text only. It is empty if the body has no element.
pub fn normalize(body: &[u8]) -> Result<String, S3Error> {
    let mut has_root = false;
    let document = Element::document(body, |event| {
        has_root |= matches!(event, Event::Start(_));
        check_markup(event, has_root, body)
    });
    let Element { text, mut children, .. } = document.map_err(malformed)?;
    let is_single = children.len() <= 1 && text.trim_ascii().is_empty();
    require!(is_single, MalformedXML, "The document must have one root element, and no text beside it.");
    let Some(mut root) = children.pop() else { return Ok(String::new()) };
    let is_expected = children_of(&root.name).is_some();
    check_element(&mut root, is_expected)?;
    Ok(root.to_xml())
}

pub(crate) fn parse<T>(body: &[u8], read: impl FnOnce(&mut Deserializer<'_>) -> DeResult<T>) -> Result<T, S3Error> {
    read(&mut Deserializer::new(normalize(body)?.as_bytes())).map_err(malformed)
}

pub(crate) fn document<T: for<'a> Deserialize<'a>>(body: &[u8]) -> Result<T, S3Error> {
    parse(body, |reader| T::deserialize(reader))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_notation_of_a_text_is_read() {
        for text in ["R&amp;D/ ", "<![CDATA[R&D/ ]]>", "R<!-- and -->&#38;<![CDATA[D]]>&#x2f; "] {
            let body = format!(
                "\u{feff}<?xml version='1.0' encoding='UTF-8'?>\n<Filter xmlns='x'>\n <Prefix>{text}</Prefix></Filter>\n"
            );
            assert_eq!(normalize(body.as_bytes()).unwrap(), "<Filter><Prefix>R&amp;D/ </Prefix></Filter>");
        }
    }

    #[test]
    fn a_key_keeps_its_control_characters() {
        let normalized = normalize(b"<Object><Key>&#1;\x02\n</Key></Object>").unwrap();
        assert_eq!(normalized, "<Object><Key>\x01\x02\n</Key></Object>");
    }

    #[test]
    fn a_body_may_be_empty_and_an_unsupported_element_is_not_called_malformed() {
        assert_eq!(normalize(b"").unwrap(), "");
        let body = b"<NotificationConfiguration><EventBridgeConfiguration/></NotificationConfiguration>";
        assert_eq!(normalize(body).unwrap_err().code().as_str(), "NotImplemented");
    }

    #[test]
    fn nothing_is_dropped() {
        for body in [
            "<Filter>tmp/</Filter>",
            "<Filter><![CDATA[tmp/]]></Filter>",
            "<Filter><Prefix/>&#47;</Filter>",
            "<Filter Prefix='tmp/'/>",
            "<Filter><Prefix><?tmp?></Prefix></Filter>",
            "<Filter><Prefix>&tmp;</Prefix></Filter>",
            "<Filter><Prefix><Prefix/></Prefix></Filter>",
            "<Filter/><Filter/>",
            "<Filter/>tmp/",
            "<Filter>",
            "<s3:Filter xmlns:s3='x'/>",
            "<Filter><?xml version='1.0'?></Filter>",
            "<!DOCTYPE Filter><Filter/>",
            "<?xml version='1.0' encoding='latin1'?><Filter><Prefix>é</Prefix></Filter>",
            "<LifecycleConfiguration><Filter/></LifecycleConfiguration>",
            "<Expiration><Days>1,000</Days></Expiration>",
            "<Expiration><Days>7 years</Days></Expiration>",
            "<TagSet><tag/></TagSet>",
        ] {
            assert_eq!(normalize(body.as_bytes()).expect_err(body).code().as_str(), "MalformedXML");
        }
    }
}
