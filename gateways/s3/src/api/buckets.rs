//! Lists, creates and deletes buckets.

use holdfast_proto::control::{CreateVolumeRequest, DeleteVolumeRequest};
use holdfast_proto::object::Tag;
use s3s::xml::Deserializer;
use s3s::{S3ErrorCode, dto};

use super::settings::BUCKET_TAGS_MAX;
use super::{Context, lock, metadata};
use crate::error::{Failure, Result, require};
use crate::guard::header;
use crate::settings::acl::OWNERSHIP_HEADER;
use crate::store::signed;
use crate::xml;

pub(super) async fn list(context: &Context<'_>, input: dto::ListBucketsInput) -> Result<dto::ListBucketsOutput> {
    let count = input.max_buckets.map_or(usize::MAX, |count| count.try_into().unwrap_or(0));
    require!(count > 0, InvalidArgument, "max-buckets must be positive.");
    let mut all = context.gateway.admin.keys(true).await?.buckets;
    let lists_all = context.caller().lists_all_buckets()?;
    all.retain(|it| (lists_all || context.caller().sees(&it.name)) && s3s::path::check_bucket_name(&it.name));
    // MinIO refuses a caller that sees no bucket.
    require!(lists_all || !all.is_empty() || context.caller().principal.imported.is_empty(), AccessDenied);
    all.retain(|it| {
        input.prefix.iter().all(|prefix| it.name.starts_with(prefix))
            && Some(&it.name) > input.continuation_token.as_ref()
    });
    all.sort_by(|a, b| a.name.cmp(&b.name));
    let continuation_token = (all.len() > count).then(|| all[count - 1].name.clone());
    let buckets = all.into_iter().take(count).map(|it| dto::Bucket {
        name: Some(it.name),
        creation_date: metadata::time(signed(it.created_ns)),
        bucket_region: None,
    });
    Ok(dto::ListBucketsOutput {
        buckets: Some(buckets.collect()),
        continuation_token,
        owner: metadata::owner(),
        prefix: input.prefix,
    })
}

/// s3s does not know the element `Tags`. The only other one is the location constraint, which has no effect.
fn initial_tags(body: &[u8]) -> Result<Vec<Tag>> {
    let mut tags = Vec::new();
    let read_child = |reader: &mut Deserializer<'_>, name: &[u8]| match name {
        b"Tags" => reader.list_content::<dto::Tag>("Tag").map(|list| tags.extend(list)),
        _ => reader.text(|_| Ok(())),
    };
    if !body.is_empty() {
        xml::parse(body, |it| it.named_element("CreateBucketConfiguration", |it| it.for_each_element(read_child)))?;
    }
    metadata::stored_tags(tags, BUCKET_TAGS_MAX)
}

/// As in the region us-east-1, creating one's own bucket again succeeds.
pub(super) async fn create(context: &Context<'_>, input: dto::CreateBucketInput) -> Result<dto::CreateBucketOutput> {
    let (gateway, name) = (context.gateway, input.bucket);
    require!(crate::is_bucket_name(&name), InvalidBucketName, "The bucket name is not valid.");
    let tags = initial_tags(&context.take_body()?)?;
    match gateway.bucket(&name).await? {
        Some(existing) => {
            require!(
                !existing.known_settings().stored.is_sealed,
                OperationAborted,
                "The bucket is being deleted; repeat the deletion first."
            );
        }
        None => {
            let request = CreateVolumeRequest { name: name.clone(), ..gateway.config.template.clone() };
            match gateway.admin.create_volume(request).await.map_err(Failure::from) {
                Err(failure) if !failure.is(&S3ErrorCode::BucketAlreadyOwnedByYou) => return Err(failure),
                _ => {}
            }
        }
    }
    if input.object_lock_enabled_for_bucket == Some(true) {
        Box::pin(lock::enable_in_new(context, &name)).await?;
    }
    if !tags.is_empty() {
        let bucket = context.caller().admit(gateway, "PutBucketTagging", &name, None).await?;
        let present = &bucket.known_settings().stored.tags;
        require!(
            present.is_empty() || *present == tags,
            BucketAlreadyOwnedByYou,
            "The bucket exists, with other tags."
        );
        bucket.change_settings(|it| it.tags = tags.clone()).await?;
    }
    if let Some(ownership) = header(&context.headers, OWNERSHIP_HEADER) {
        let bucket = context.caller().admit(gateway, "PutBucketOwnershipControls", &name, None).await?;
        let present = &bucket.known_settings().stored.ownership;
        require!(
            present.is_empty() || present == ownership,
            BucketAlreadyOwnedByYou,
            "The bucket exists, with other ownership controls."
        );
        bucket.change_settings(|it| it.ownership = ownership.to_owned()).await?;
    }
    Ok(dto::CreateBucketOutput { location: Some(format!("/{name}")) })
}

pub(super) async fn delete(context: &Context<'_>, input: dto::DeleteBucketInput) -> Result<dto::DeleteBucketOutput> {
    let bucket = context.bucket();
    let is_unused = bucket.fs.sessions().await?.iter().all(|it| it.is_s3_gateway() || it.is_suspended());
    require!(is_unused, InvalidBucketState, "The volume is mounted; see 'holdfast client list'.");
    bucket.check_unprotected().await?;
    bucket.seal().await?;
    context
        .gateway
        .admin
        .delete_volume(DeleteVolumeRequest { name: input.bucket, volume: bucket.fs.identity().1.0 })
        .await?;
    context.gateway.buckets.verify(bucket).await;
    Ok(Default::default())
}

/// The access check has found the bucket, and an empty location means us-east-1.
pub(super) async fn exists<Input, Output: Default>(_: &Context<'_>, _: Input) -> Result<Output> {
    Ok(Output::default())
}
