//! Reads objects: conditions, ranges and response headers.

use std::ops::Range;
use std::sync::Arc;

use holdfast_proto::object::{Checksum, Record};
use hyper::HeaderMap;
use hyper::header::{HeaderName, HeaderValue};
use s3s::dto::{self, Timestamp, TimestampFormat};
use s3s::{Body, S3ErrorCode, s3_error};

use super::{Context, list, lock_headers, metadata};
use crate::access::for_version;
use crate::checksum::{self, with_checksum};
use crate::error::{Result, require};
use crate::guard::{header, headers_of};
use crate::sending::{self, Content};
use crate::settings::lifecycle::seconds_of;
use crate::store::{Bucket, Entry, signed};
use crate::transfer::Source;

/// A body of up to this size is read before the response begins, and counts as memory of its connection.
const SMALL_BYTES_MAX: u64 = 64 << 10;

/// A version that is not a delete marker.
pub(super) async fn find(bucket: &Bucket, key: &str, version: Option<&str>) -> Result<Entry> {
    let entry = bucket
        .find(key, version)
        .await?
        .ok_or_else(|| if version.is_some() { s3_error!(NoSuchVersion) } else { s3_error!(NoSuchKey) })?;
    if !entry.record.is_delete_marker {
        return Ok(entry);
    }
    let mut error = if version.is_some() { s3_error!(MethodNotAllowed) } else { s3_error!(NoSuchKey) };
    error.set_headers(headers_of([
        ("x-amz-delete-marker", Some("true".into())),
        ("x-amz-version-id", Some(entry.version().into())),
        ("content-type", Some("application/xml".into())),
    ]));
    Err(error.into())
}

async fn open(bucket: &Arc<Bucket>, key: &str, version: Option<&str>) -> Result<Source> {
    for _ in 0..8 {
        if let Some(source) = Source::open(bucket, find(bucket, key, version).await?).await? {
            return Ok(source);
        }
    }
    Err(s3_error!(SlowDown, "The object keeps being replaced.").into())
}

/// Authorizes and opens the source of a copy.
pub(super) async fn open_copy_source(context: &Context<'_>, source: &dto::CopySource) -> Result<Source> {
    let dto::CopySource::Bucket { bucket, key, version_id } = source else {
        return Err(s3_error!(NotImplemented, "Access points are not supported.").into());
    };
    let caller = context.caller().with_version(version_id.as_deref());
    let bucket =
        caller.admit(context.gateway, for_version("GetObject", version_id.is_some()), bucket, Some(key)).await?;
    let source = open(&bucket, key, version_id.as_deref()).await?;
    caller.permit_entry("GetObject", &bucket, &source.entry)?;
    require!(unmet_condition(&context.headers, "x-amz-copy-source-", &source.entry).is_none(), PreconditionFailed);
    Ok(source)
}

fn has_etag(list: &str, entry: &Entry) -> bool {
    list.split(',')
        .map(str::trim)
        .any(|it| it == "*" || it.trim_start_matches("W/").trim_matches('"') == entry.record.etag)
}

/// The entry's modification time, compared with an HTTP date.
fn compare_time(date: &str, entry: &Entry) -> Option<std::cmp::Ordering> {
    Some(
        (entry.attr.mtime_ns / 1_000_000_000)
            .cmp(&seconds_of(&Timestamp::parse(TimestampFormat::HttpDate, date).ok()?)),
    )
}

/// In the order of RFC 9110, section 13.2.2.
fn unmet_condition(headers: &HeaderMap, prefix: &str, entry: &Entry) -> Option<S3ErrorCode> {
    let value = |name| header(headers, &format!("{prefix}{name}"));
    let is_same = |etag, date| {
        value(etag).map(|list| has_etag(list, entry)).or_else(|| Some(compare_time(value(date)?, entry)?.is_le()))
    };
    if is_same("if-match", "if-unmodified-since") == Some(false) {
        return Some(S3ErrorCode::PreconditionFailed);
    }
    (is_same("if-none-match", "if-modified-since") == Some(true)).then_some(S3ErrorCode::NotModified)
}

/// A record with only the checksum of a part.
fn part_record(record: &Record, index: usize) -> Record {
    let checksum = record.checksum.as_ref().zip(record.part_checksums.get(index));
    Record {
        checksum: checksum.map(|(whole, value)| Checksum { value: value.clone(), is_composite: false, ..*whole }),
        ..Record::default()
    }
}

/// The range or the part that was asked for, and a record with their checksum.
fn select(entry: &Entry, range: Option<dto::Range>, part: Option<i32>) -> Result<Option<(Range<u64>, Record)>> {
    let sizes = &entry.record.part_sizes;
    match (range, part) {
        (Some(_), Some(_)) => {
            Err(s3_error!(InvalidRequest, "A request cannot have both a range and a part number.").into())
        }
        (Some(range), None) => Ok(Some((
            range
                .check(entry.attr.size_bytes)
                .ok()
                .filter(|it| !it.is_empty())
                .ok_or_else(|| s3_error!(InvalidRange))?,
            Record::default(),
        ))),
        (None, None) => Ok(None),
        (None, Some(1)) if sizes.is_empty() => Ok(Some((0..entry.attr.size_bytes, entry.record.clone()))),
        (None, Some(number)) => {
            let index = usize::try_from(number.saturating_sub(1))
                .ok()
                .filter(|index| *index < sizes.len())
                .ok_or_else(|| s3_error!(InvalidPart, "The object has no such part."))?;
            let start: u64 = sizes[..index].iter().sum();
            Ok(Some((start..start + sizes[index], part_record(&entry.record, index))))
        }
    }
}

/// Checks the conditions, sets the headers of the response, and returns the range of its body.
fn describe(context: &Context<'_>, entry: &Entry, range: Option<dto::Range>, part: Option<i32>) -> Result<Range<u64>> {
    context.caller().permit_entry("GetObject", context.bucket(), entry)?;
    let (record, size_bytes) = (&entry.record, entry.attr.size_bytes);
    let etag = ("etag", Some(format!("\"{}\"", record.etag)));
    if let Some(code) = unmet_condition(&context.headers, "", entry) {
        let mut error = s3s::S3Error::new(code);
        error.set_headers(headers_of([etag]));
        return Err(error.into());
    }
    let is_resumable = header(&context.headers, "if-range")
        .is_none_or(|it| has_etag(it, entry) || compare_time(it, entry).is_some_and(|order| order.is_eq()));
    let selected = select(entry, range.filter(|_| is_resumable), part)?;
    let (bytes, summed) = selected.as_ref().map_or((0..size_bytes, record), |(bytes, summed)| (bytes.clone(), summed));
    let shows_tags =
        !record.tags.is_empty() && context.caller().permit_entry("GetObjectTagging", context.bucket(), entry).is_ok();
    let guessed = context.gateway.config.guess_content_type.then(|| mime_guess::from_path(&entry.key).first_raw());
    let class = context.bucket().shown_class(entry);
    let mut headers = headers_of([
        etag,
        ("accept-ranges", Some("bytes".into())),
        ("content-type", Some(guessed.flatten().unwrap_or("application/octet-stream").into())),
        ("x-content-type-options", Some("nosniff".into())),
        ("content-length", Some((bytes.end - bytes.start).to_string())),
        (
            "content-range",
            (selected.is_some() && !bytes.is_empty())
                .then(|| format!("bytes {}-{}/{size_bytes}", bytes.start, bytes.end - 1)),
        ),
        ("x-amz-version-id", metadata::version(context.bucket(), entry)),
        ("x-amz-expiration", metadata::expiration(context.bucket(), entry)),
        ("x-amz-restore", super::restore::header(&class)),
        ("x-amz-storage-class", Some(class).filter(|class| class != "STANDARD")),
        ("x-amz-tagging-count", shows_tags.then(|| record.tags.len().to_string())),
        (
            "x-amz-mp-parts-count",
            part.filter(|_| !record.part_sizes.is_empty()).map(|_| record.part_sizes.len().to_string()),
        ),
    ]);
    if let Some((algorithm, text)) =
        checksum::text_of(summed).filter(|_| context.headers.contains_key("x-amz-checksum-mode"))
    {
        headers.extend(headers_of([
            (checksum::HEADERS[algorithm as usize].1, Some(text)),
            ("x-amz-checksum-type", checksum::type_of(record).map(|it| it.as_str().into())),
        ]));
    }
    headers.extend(headers_of(lock_headers::of_response(context, entry)));
    let stored = record
        .headers
        .iter()
        .filter_map(|it| HeaderName::try_from(&it.name).ok().zip(HeaderValue::from_bytes(&it.value).ok()));
    headers.extend(stored.collect::<HeaderMap>());
    *context.reply_headers.lock() = headers;
    Ok(bytes)
}

pub(super) async fn get(context: &Context<'_>, input: dto::GetObjectInput) -> Result<dto::GetObjectOutput> {
    let source = open(context.bucket(), &input.key, input.version_id.as_deref()).await?;
    let (range, last_modified) =
        (describe(context, &source.entry, input.range, input.part_number)?, metadata::time(source.entry.attr.mtime_ns));
    let overrides = [
        input.response_cache_control,
        input.response_content_disposition,
        input.response_content_encoding,
        input.response_content_language,
        input.response_content_type,
        input.response_expires.map(|_| String::new()),
    ];
    // s3s sets these. Anyone could otherwise have a public object served as HTML.
    for (name, _) in metadata::STORED_HEADERS.into_iter().zip(overrides).filter(|(_, value)| value.is_some()) {
        require!(
            !context.caller().principal.is_anonymous(),
            InvalidRequest,
            "Anonymous requests cannot override response headers."
        );
        context.reply_headers.lock().remove(name);
    }
    let body = match range.end - range.start {
        ..=SMALL_BYTES_MAX => Body::from(source.read(&range, &mut context.reads()).await?).into(),
        _ => {
            source.announce(&range);
            sending::send(context.gateway, Content::Object(Box::new(source), range)).await?
        }
    };
    Ok(dto::GetObjectOutput { body: Some(body), last_modified, ..Default::default() })
}

pub(super) async fn head(context: &Context<'_>, input: dto::HeadObjectInput) -> Result<dto::HeadObjectOutput> {
    let mut entry = find(context.bucket(), &input.key, input.version_id.as_deref()).await?;
    context.bucket().supply_md5(&mut entry, &context.gateway.cold).await;
    describe(context, &entry, input.range, input.part_number)?;
    Ok(dto::HeadObjectOutput { last_modified: metadata::time(entry.attr.mtime_ns), ..Default::default() })
}

pub(super) async fn tags(
    context: &Context<'_>,
    input: dto::GetObjectTaggingInput,
) -> Result<dto::GetObjectTaggingOutput> {
    let entry = find(context.bucket(), &input.key, input.version_id.as_deref()).await?;
    context.caller().permit_entry("GetObjectTagging", context.bucket(), &entry)?;
    Ok(dto::GetObjectTaggingOutput {
        tag_set: metadata::shown_tags(&entry.record.tags),
        version_id: metadata::version(context.bucket(), &entry),
    })
}

/// It changes nothing, and answers as AWS does for an object that is restored already.
pub(super) async fn restore(context: &Context<'_>, input: dto::RestoreObjectInput) -> Result<dto::RestoreObjectOutput> {
    let entry = find(context.bucket(), &input.key, input.version_id.as_deref()).await?;
    let caller = context.caller().with_tags_of(&entry);
    caller.permit_entry("GetObject", context.bucket(), &entry)?;
    caller.check_not_denied("RestoreObject", context.bucket(), &input.key)?;
    let is_restorable = super::restore::is_archive(&context.bucket().shown_class(&entry));
    require!(is_restorable, InvalidObjectState, "The object's storage class needs no restore.");
    Ok(dto::RestoreObjectOutput::default())
}

pub(super) async fn attributes(
    context: &Context<'_>,
    input: dto::GetObjectAttributesInput,
) -> Result<dto::GetObjectAttributesOutput> {
    let entry = find(context.bucket(), &input.key, input.version_id.as_deref()).await?;
    let caller = context.caller().with_tags_of(&entry);
    caller.permit_entry("GetObject", context.bucket(), &entry)?;
    for has_version in [false, input.version_id.is_some()] {
        caller.check_not_denied(for_version("GetObjectAttributes", has_version), context.bucket(), &input.key)?;
    }
    let (record, count) = (&entry.record, list::page_size(input.max_parts)?);
    let wants =
        |name| input.object_attributes.iter().flat_map(|list| list.as_str().split(',')).any(|it| it.trim() == name);
    let mut rest = record
        .part_sizes
        .iter()
        .zip(1..)
        .enumerate()
        .filter(|(_, (_, number))| Some(*number) > input.part_number_marker)
        .map(|(index, (size, number))| {
            let part = dto::ObjectPart { part_number: Some(number), size: Some(signed(*size)), ..Default::default() };
            with_checksum!(&part_record(record, index), part)
        });
    let parts: Vec<_> = rest.by_ref().take(count).collect();
    let parts = dto::GetObjectAttributesParts {
        is_truncated: Some(rest.next().is_some()),
        max_parts: count.try_into().ok(),
        part_number_marker: input.part_number_marker,
        next_part_number_marker: parts.last().and_then(|last| last.part_number),
        parts: Some(parts),
        total_parts_count: record.part_sizes.len().try_into().ok(),
    };
    let checksum = dto::Checksum { checksum_type: checksum::type_of(record), ..Default::default() };
    Ok(dto::GetObjectAttributesOutput {
        checksum: (wants("Checksum") && record.checksum.is_some()).then(|| with_checksum!(record, checksum)),
        e_tag: metadata::etag(record).filter(|_| wants("ETag")),
        object_parts: (wants("ObjectParts") && !record.part_sizes.is_empty()).then_some(parts),
        object_size: wants("ObjectSize").then_some(signed(entry.attr.size_bytes)),
        storage_class: wants("StorageClass").then(|| context.bucket().shown_class(&entry).into()),
        last_modified: metadata::time(entry.attr.mtime_ns),
        version_id: metadata::version(context.bucket(), &entry),
        ..Default::default()
    })
}
