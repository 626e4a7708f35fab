//! The operations of the S3 API. One table gives each its handler and its policy action; all others answer NotImplemented.

mod annotations;
mod buckets;
mod document;
mod list;
mod lock;
mod lock_headers;
pub(crate) mod metadata;
mod multipart;
mod permissions;
mod read;
mod restore;
mod settings;
mod source;
mod version_order;
mod write;

pub(crate) use annotations::Annotations;
pub(crate) use document::Recorder;
pub(crate) use multipart::RECORD_BYTES_MAX;
pub(crate) use settings::BUCKET_TAGS_MAX;
pub(crate) use version_order::VersionOrder;

use std::pin::Pin;
use std::sync::Arc;

use async_trait::async_trait;
use holdfast_metrics::{Layer, Stopwatch};
use hyper::header::HeaderValue;
use hyper::{HeaderMap, Method, Uri};
use parking_lot::Mutex;
use s3s::access::{S3Access, S3AccessContext};
use s3s::{S3, S3Request, S3Response, S3Result, dto, s3_error};

use crate::access::{Caller, for_version};
use crate::access_log::Access;
use crate::auth::Identity;
use crate::cold::Reads;
use crate::error::require;
use crate::gateway::Gateway;
use crate::guard::{self, header, parameter};
use crate::pacing::Reservation;
use crate::payload::Slot;
use crate::payload::{Delivery, Trailers};
use crate::settings::{acl, encryption};
use crate::store::{Actor, Bucket, Condition};
use crate::transfer::TRANSFER_BYTES;
use crate::webhook::Origin;

/// Enough for 10,000 parts with checksums.
pub(crate) const XML_BYTES_MAX: usize = 3 << 20;

#[derive(Clone)]
pub(crate) struct Api(pub(crate) Arc<Gateway>);

/// The result of the access check.
struct Admitted {
    caller: Caller,
    /// The same for `holdfast top`, while the bucket needs it.
    source: Option<Arc<holdfast_client::Caller>>,
    bucket: Option<Arc<Bucket>>,
    /// The request reads or writes an object of an encrypted volume.
    is_encrypted: bool,
    recorder: Recorder,
    annotations: Option<Annotations>,
    version_order: VersionOrder,
    memory: Mutex<Option<Reservation>>,
}

/// A request, apart from its parsed input.
struct Context<'a> {
    gateway: &'a Arc<Gateway>,
    admitted: Arc<Admitted>,
    uri: Uri,
    headers: HeaderMap,
    trailers: Option<Trailers>,
    delivery: Option<Delivery>,
    access: Option<Slot<Access>>,
    origin: Option<Origin>,
    /// Added to the response.
    reply_headers: Mutex<HeaderMap>,
}

impl Context<'_> {
    fn bucket(&self) -> &Arc<Bucket> {
        self.admitted.bucket.as_ref().expect("the access check has opened it")
    }

    fn caller(&self) -> &Caller {
        &self.admitted.caller
    }

    /// Takes over the request's memory, if it has any.
    fn reads(&self) -> Reads<Reservation> {
        Reads::new(&self.gateway.cold, self.admitted.memory.lock().take())
    }

    fn actor(&self, condition: Condition) -> Actor<'_> {
        Actor { principal: &self.caller().principal.id, origin: self.origin, condition }
    }

    fn into_reply_headers(self) -> HeaderMap {
        let mut headers = self.reply_headers.into_inner();
        if self.admitted.is_encrypted {
            headers.insert(encryption::HEADER, HeaderValue::from_static(encryption::ALGORITHM));
        }
        headers
    }

    /// For a further action in the same bucket.
    fn permit(&self, action: &str, key: &str) -> crate::error::Result<()> {
        self.caller().permit_object(action, self.bucket(), key)
    }
}

type Reply<'a, T> = Pin<Box<dyn Future<Output = S3Result<S3Response<T>>> + Send + 'a>>;

macro_rules! operations {
    ($($method:ident($input:ident) -> $output:ident = $module:ident::$handler:ident($($field:ident)?), $action:literal;)*) => {
        /// The policy actions of the supported operations.
        pub const ACTIONS: &[&str] = &[$($action),*];

        fn action_of(operation: &str) -> Option<&'static str> {
            let all = [$((stringify!($input), $action)),*];
            all.into_iter().find(|(input, _)| input.strip_suffix("Input") == Some(operation)).map(|(_, action)| action)
        }

        // With `async_trait`, each method has bounds of its own, and rustc proves anew in each that the whole gateway is `Sync`.
        // That takes most of this crate's compile time. Functions without bounds share one proof.
        impl S3 for Api {$(
            fn $method<'a: 'b, 'b>(&'a self, request: S3Request<dto::$input>) -> Reply<'b, dto::$output> where Self: 'b {
                fn run(gateway: &Arc<Gateway>, mut request: S3Request<dto::$input>) -> Reply<'_, dto::$output> {
                    Box::pin(async move {
                        let _measuring = Stopwatch::start(Layer::S3, stringify!($method));
                        let admitted = request.extensions.remove().ok_or_else(|| s3_error!(AccessDenied))?;
                        let (headers, trailers, delivery) = (request.headers, request.extensions.remove(), request.extensions.remove());
                        let (uri, access, origin) = (request.uri, request.extensions.remove(), request.extensions.remove());
                        let context = Context { gateway, admitted, uri, headers, trailers, delivery, access, origin, reply_headers: Mutex::default() };
                        let handling = Box::pin($module::$handler(&context $(, request.$field)?));
                        let output = holdfast_client::on_behalf_of(context.admitted.source.clone(), handling).await?;
                        Ok(S3Response::with_headers(output, context.into_reply_headers()))
                    })
                }
                run(&self.0, request)
            }
        )*}
    };
}

operations! {
    list_buckets(ListBucketsInput) -> ListBucketsOutput = buckets::list(input), "ListAllMyBuckets";
    create_bucket(CreateBucketInput) -> CreateBucketOutput = buckets::create(input), "CreateBucket";
    delete_bucket(DeleteBucketInput) -> DeleteBucketOutput = buckets::delete(input), "DeleteBucket";
    head_bucket(HeadBucketInput) -> HeadBucketOutput = buckets::exists(input), "ListBucket";
    get_bucket_location(GetBucketLocationInput) -> GetBucketLocationOutput = buckets::exists(input), "GetBucketLocation";
    get_bucket_versioning(GetBucketVersioningInput) -> GetBucketVersioningOutput = settings::get_versioning(), "GetBucketVersioning";
    put_bucket_versioning(PutBucketVersioningInput) -> PutBucketVersioningOutput = settings::put_versioning(), "PutBucketVersioning";
    get_bucket_policy(GetBucketPolicyInput) -> GetBucketPolicyOutput = settings::get_policy(), "GetBucketPolicy";
    put_bucket_policy(PutBucketPolicyInput) -> PutBucketPolicyOutput = settings::put_policy(input), "PutBucketPolicy";
    delete_bucket_policy(DeleteBucketPolicyInput) -> DeleteBucketPolicyOutput = settings::delete_policy(), "DeleteBucketPolicy";
    get_bucket_acl(GetBucketAclInput) -> GetBucketAclOutput = permissions::get_bucket_acl(), "GetBucketAcl";
    put_bucket_acl(PutBucketAclInput) -> PutBucketAclOutput = permissions::put_bucket_acl(input), "PutBucketAcl";
    get_object_acl(GetObjectAclInput) -> GetObjectAclOutput = permissions::get_object_acl(input), "GetObjectAcl";
    put_object_acl(PutObjectAclInput) -> PutObjectAclOutput = permissions::put_object_acl(input), "PutObjectAcl";
    get_bucket_policy_status(GetBucketPolicyStatusInput) -> GetBucketPolicyStatusOutput = permissions::get_policy_status(), "GetBucketPolicyStatus";
    get_bucket_ownership_controls(GetBucketOwnershipControlsInput) -> GetBucketOwnershipControlsOutput = permissions::get_ownership(), "GetBucketOwnershipControls";
    put_bucket_ownership_controls(PutBucketOwnershipControlsInput) -> PutBucketOwnershipControlsOutput = permissions::put_ownership(), "PutBucketOwnershipControls";
    delete_bucket_ownership_controls(DeleteBucketOwnershipControlsInput) -> DeleteBucketOwnershipControlsOutput = permissions::delete_ownership(), "PutBucketOwnershipControls";
    get_public_access_block(GetPublicAccessBlockInput) -> GetPublicAccessBlockOutput = permissions::get_block(), "GetBucketPublicAccessBlock";
    put_public_access_block(PutPublicAccessBlockInput) -> PutPublicAccessBlockOutput = permissions::put_block(), "PutBucketPublicAccessBlock";
    delete_public_access_block(DeletePublicAccessBlockInput) -> DeletePublicAccessBlockOutput = permissions::delete_block(), "PutBucketPublicAccessBlock";
    get_bucket_encryption(GetBucketEncryptionInput) -> GetBucketEncryptionOutput = settings::get_encryption(), "GetEncryptionConfiguration";
    put_bucket_encryption(PutBucketEncryptionInput) -> PutBucketEncryptionOutput = settings::put_encryption(), "PutEncryptionConfiguration";
    delete_bucket_encryption(DeleteBucketEncryptionInput) -> DeleteBucketEncryptionOutput = settings::delete_encryption(), "PutEncryptionConfiguration";
    get_bucket_logging(GetBucketLoggingInput) -> GetBucketLoggingOutput = settings::get_disabled(), "GetBucketLogging";
    get_bucket_accelerate_configuration(GetBucketAccelerateConfigurationInput) -> GetBucketAccelerateConfigurationOutput = settings::get_disabled(), "GetAccelerateConfiguration";
    get_bucket_request_payment(GetBucketRequestPaymentInput) -> GetBucketRequestPaymentOutput = settings::get_payer(), "GetBucketRequestPayment";
    get_bucket_replication(GetBucketReplicationInput) -> GetBucketReplicationOutput = settings::get_replication(), "GetReplicationConfiguration";
    get_bucket_cors(GetBucketCorsInput) -> GetBucketCorsOutput = settings::get_cors(), "GetBucketCORS";
    put_bucket_cors(PutBucketCorsInput) -> PutBucketCorsOutput = settings::put_cors(), "PutBucketCORS";
    delete_bucket_cors(DeleteBucketCorsInput) -> DeleteBucketCorsOutput = settings::delete_cors(), "PutBucketCORS";
    get_bucket_tagging(GetBucketTaggingInput) -> GetBucketTaggingOutput = settings::get_tags(), "GetBucketTagging";
    put_bucket_tagging(PutBucketTaggingInput) -> PutBucketTaggingOutput = settings::put_tags(), "PutBucketTagging";
    delete_bucket_tagging(DeleteBucketTaggingInput) -> DeleteBucketTaggingOutput = settings::delete_tags(), "PutBucketTagging";
    get_bucket_lifecycle_configuration(GetBucketLifecycleConfigurationInput) -> GetBucketLifecycleConfigurationOutput = settings::get_lifecycle(), "GetLifecycleConfiguration";
    put_bucket_lifecycle_configuration(PutBucketLifecycleConfigurationInput) -> PutBucketLifecycleConfigurationOutput = settings::put_lifecycle(), "PutLifecycleConfiguration";
    delete_bucket_lifecycle(DeleteBucketLifecycleInput) -> DeleteBucketLifecycleOutput = settings::delete_lifecycle(), "PutLifecycleConfiguration";
    get_bucket_notification_configuration(GetBucketNotificationConfigurationInput) -> GetBucketNotificationConfigurationOutput = settings::get_notification(), "GetBucketNotification";
    put_bucket_notification_configuration(PutBucketNotificationConfigurationInput) -> PutBucketNotificationConfigurationOutput = settings::put_notification(), "PutBucketNotification";
    list_objects(ListObjectsInput) -> ListObjectsOutput = list::objects(input), "ListBucket";
    list_objects_v2(ListObjectsV2Input) -> ListObjectsV2Output = list::objects_v2(input), "ListBucket";
    list_object_versions(ListObjectVersionsInput) -> ListObjectVersionsOutput = list::versions(input), "ListBucketVersions";
    list_multipart_uploads(ListMultipartUploadsInput) -> ListMultipartUploadsOutput = list::uploads(input), "ListBucketMultipartUploads";
    get_object(GetObjectInput) -> GetObjectOutput = read::get(input), "GetObject";
    head_object(HeadObjectInput) -> HeadObjectOutput = read::head(input), "GetObject";
    get_object_attributes(GetObjectAttributesInput) -> GetObjectAttributesOutput = read::attributes(input), "GetObject";
    get_object_tagging(GetObjectTaggingInput) -> GetObjectTaggingOutput = read::tags(input), "GetObjectTagging";
    restore_object(RestoreObjectInput) -> RestoreObjectOutput = read::restore(input), "GetObject";
    put_object(PutObjectInput) -> PutObjectOutput = write::put(input), "PutObject";
    copy_object(CopyObjectInput) -> CopyObjectOutput = write::copy(input), "PutObject";
    delete_object(DeleteObjectInput) -> DeleteObjectOutput = write::delete(input), "DeleteObject";
    delete_objects(DeleteObjectsInput) -> DeleteObjectsOutput = write::delete_many(), "DeleteObject";
    put_object_tagging(PutObjectTaggingInput) -> PutObjectTaggingOutput = write::put_tags(input), "PutObjectTagging";
    delete_object_tagging(DeleteObjectTaggingInput) -> DeleteObjectTaggingOutput = write::delete_tags(input), "DeleteObjectTagging";
    get_object_lock_configuration(GetObjectLockConfigurationInput) -> GetObjectLockConfigurationOutput = lock::get_configuration(), "GetBucketObjectLockConfiguration";
    put_object_lock_configuration(PutObjectLockConfigurationInput) -> PutObjectLockConfigurationOutput = lock::put_configuration(), "PutBucketObjectLockConfiguration";
    get_object_retention(GetObjectRetentionInput) -> GetObjectRetentionOutput = lock::get_retention(input), "GetObjectRetention";
    put_object_retention(PutObjectRetentionInput) -> PutObjectRetentionOutput = lock::put_retention(input), "PutObjectRetention";
    get_object_legal_hold(GetObjectLegalHoldInput) -> GetObjectLegalHoldOutput = lock::get_hold(input), "GetObjectLegalHold";
    put_object_legal_hold(PutObjectLegalHoldInput) -> PutObjectLegalHoldOutput = lock::put_hold(input), "PutObjectLegalHold";
    create_multipart_upload(CreateMultipartUploadInput) -> CreateMultipartUploadOutput = multipart::create(input), "PutObject";
    upload_part(UploadPartInput) -> UploadPartOutput = multipart::put_part(input), "PutObject";
    upload_part_copy(UploadPartCopyInput) -> UploadPartCopyOutput = multipart::copy_part(input), "PutObject";
    list_parts(ListPartsInput) -> ListPartsOutput = multipart::list_parts(input), "ListMultipartUploadParts";
    complete_multipart_upload(CompleteMultipartUploadInput) -> CompleteMultipartUploadOutput = multipart::complete(input), "PutObject";
    abort_multipart_upload(AbortMultipartUploadInput) -> AbortMultipartUploadOutput = multipart::abort(input), "AbortMultipartUpload";
}

/// The memory for the body of a request, or for a listing.
fn body_bytes(operation: &str, headers: &HeaderMap) -> S3Result<u64> {
    let length = header(headers, "content-length").and_then(|text| text.parse().ok());
    let length = length.unwrap_or(if headers.contains_key("transfer-encoding") { XML_BYTES_MAX as u64 } else { 0 });
    match operation {
        _ if operation.starts_with("List") => Ok(2 * TRANSFER_BYTES),
        "CopyObject" | "UploadPartCopy" => Ok(TRANSFER_BYTES),
        "PutObject" | "UploadPart" => Ok(length.min(TRANSFER_BYTES)),
        _ if length > XML_BYTES_MAX as u64 => {
            Err(s3_error!(MaxMessageLengthExceeded, "A request document can have at most 3 MiB."))
        }
        // The body, its copy, the normalized copy, and two parsed forms.
        _ => Ok(5 * length),
    }
}

#[async_trait]
impl S3Access for Api {
    async fn check(&self, request: &mut S3AccessContext<'_>) -> S3Result<()> {
        let address = request.extensions_mut().get::<Origin>().expect("the server sets it").address;
        let identity: Identity = request.extensions_mut().remove().expect("the server sets it");
        let slot = request.extensions_mut().get::<Slot<Access>>().cloned();
        let (gateway, operation, uri) = (&self.0, request.s3_op().name(), request.uri());
        slot.iter().for_each(|slot| slot.update(|access| access.describe(request, &identity.principal)));
        let action =
            action_of(operation).ok_or_else(|| s3_error!(NotImplemented, "{} is not supported.", operation))?;
        let version = parameter(uri, "versionId");
        require!(version.as_deref() != Some(""), InvalidArgument, "A version ID cannot be empty.");
        let action = for_version(action, version.is_some());
        if matches!(operation, "CreateBucket" | "DeleteBucket" | "PutObject" | "CopyObject" | "DeleteObject") {
            guard::check_plain(operation, uri, request.headers())?;
        }
        identity.proof.iter().try_for_each(|proof| proof.check_covers(operation))?;
        let caller = Caller::new(identity, (address, gateway.config.tls.is_some()), operation, uri, request.headers());
        let bucket = match (operation, request.s3_path().get_bucket_name()) {
            (_, None) => caller.lists_all_buckets().map(|_| None)?,
            ("CreateBucket", Some(name)) => caller.permit(&Default::default(), action, name, None).map(|()| None)?,
            // Each key is checked by itself. Strangers must not make the gateway buffer a document.
            ("DeleteObjects", Some(name)) => {
                let found = gateway.bucket(name).await?;
                let settings = found.as_ref().map(|it| it.known_settings()).unwrap_or_default();
                let principal = &caller.principal;
                let may_delete = |it| principal.may_use(name, it) || settings.policy.may_allow(&principal.name, it);
                require!(may_delete(action) || may_delete(for_version(action, true)), AccessDenied);
                Some(found.ok_or_else(|| s3_error!(NoSuchBucket))?)
            }
            (_, Some(name)) => Some(caller.admit(gateway, action, name, request.s3_path().get_object_key()).await?),
        };
        let is_encrypted = encryption::is_reported(operation) && bucket.iter().any(|it| it.fs.storage().is_encrypted);
        encryption::check_headers(operation, request.headers(), is_encrypted)?;
        let settings = bucket.as_ref().map(|it| it.known_settings()).unwrap_or_default();
        acl::check_headers(operation, request.headers(), &settings)?;
        let needs_memory = [Method::PUT, Method::POST].contains(request.method()) || operation.starts_with("List");
        let name = request.s3_path().get_bucket_name().unwrap_or_default();
        let memory = if needs_memory {
            Some(gateway.pacing.reserve(name, body_bytes(operation, request.headers())?).await?)
        } else {
            None
        };
        let has_document = !matches!(operation, "PutObject" | "UploadPart");
        let is_xml = operation != "PutBucketPolicy";
        let recorder = request.extensions_mut().remove::<Recorder>().expect("the server sets it");
        if has_document {
            recorder.start(is_xml);
        }
        let annotations = request.extensions_mut().remove::<Annotations>();
        let version_order = request.extensions_mut().remove::<VersionOrder>().unwrap_or_default();
        let memory = Mutex::new(memory);
        let source =
            bucket.iter().any(|it| it.fs.needs_callers()).then(|| source::of(request, &caller.principal, address));
        let admitted = Admitted { caller, source, bucket, is_encrypted, recorder, annotations, version_order, memory };
        request.extensions_mut().insert(Arc::new(admitted));
        Ok(())
    }
}
