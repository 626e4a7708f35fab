//! The headers in which sync tools describe an object's content. They must not outlast that content when a mount changes it.

use holdfast_proto::object::Header;

/// Checksums and times, after `x-amz-meta-` or as fields of the two lists below.
const CONTENT_KEYS: [&str; 13] = [
    "md5",
    "md5chksum",
    "md5sum",
    "sha1",
    "sha256",
    "sha512",
    "mtime",
    "atime",
    "ctime",
    "file-mtime",
    "file-atime",
    "mm-source-mtime",
    "src_last_modified_millis",
];
/// Both have the form `NAME:VALUE/NAME:VALUE`, and also hold the owner and mode.
pub(super) const S3CMD_LIST: &str = "x-amz-meta-s3cmd-attrs";
const MC_LIST: &str = "x-amz-meta-mc-attrs";

/// The headers that still hold for new content with this ETag. It replaces s3cmd's MD5; s3cmd takes a value with `-` as unknown.
pub(super) fn after_edit(headers: Vec<Header>, etag: &str) -> Vec<Header> {
    let unknown = format!("md5:{etag}");
    let revise = |header: Header| {
        if header.name != S3CMD_LIST && header.name != MC_LIST {
            let is_stale = header.name.strip_prefix("x-amz-meta-").is_some_and(|key| CONTENT_KEYS.contains(&key));
            return (!is_stale).then_some(header);
        }
        let list = String::from_utf8_lossy(&header.value).into_owned();
        let kept = list.split('/').filter(|it| it.split_once(':').is_some_and(|(key, _)| !CONTENT_KEYS.contains(&key)));
        let fields: Vec<_> = kept.chain((header.name == S3CMD_LIST).then_some(&unknown[..])).collect();
        (!fields.is_empty()).then(|| Header { value: fields.join("/").into(), ..header })
    };
    headers.into_iter().filter_map(revise).collect()
}
