//! The Object Lock headers of uploads, reads and deletions.

use holdfast_proto::object::Lock;
use holdfast_security::now_ms;

use super::Context;
use crate::access::Caller;
use crate::error::{Result, require};
use crate::guard::header;
use crate::settings::lock::{self, DATE_HEADER, HOLD_HEADER, MODE_HEADER};
use crate::settings::policy::actions::BYPASS_GOVERNANCE;
use crate::store::Entry;

pub(super) fn require_enabled(context: &Context<'_>) -> Result<()> {
    let is_enabled = context.bucket().known_settings().stored.object_lock.is_some();
    // Clients compare this text with that of AWS.
    require!(is_enabled, InvalidRequest, "Bucket is missing Object Lock Configuration");
    Ok(())
}

pub(super) fn require_future(lock: &Lock) -> Result<()> {
    require!(!lock.has_retention() || lock.until_ms > now_ms(), InvalidArgument, "The retain-until date has passed.");
    Ok(())
}

pub(super) fn bypasses_governance(context: &Context<'_>, caller: &Caller, key: &str) -> bool {
    header(&context.headers, "x-amz-bypass-governance-retention").is_some_and(|it| it.eq_ignore_ascii_case("true"))
        && caller.permit_object(BYPASS_GOVERNANCE, context.bucket(), key).is_ok()
}

/// The lock that a request asks for its new object.
pub(super) fn of_request(context: &Context<'_>, key: &str) -> Result<Option<Lock>> {
    let Some(lock) = lock::of_headers(&context.headers)? else { return Ok(None) };
    require_enabled(context)?;
    require_future(&lock)?;
    if lock.has_retention() {
        context.permit("PutObjectRetention", key)?;
    }
    if lock.is_held.is_some() {
        context.permit("PutObjectLegalHold", key)?;
    }
    Ok(Some(lock))
}

/// The response headers of a version, as far as the caller may read them.
pub(super) fn of_response(context: &Context<'_>, entry: &Entry) -> [(&'static str, Option<String>); 3] {
    let shown = |action| entry.record.lock.filter(|_| context.permit(action, &entry.key).is_ok());
    let retention = shown("GetObjectRetention").filter(Lock::has_retention);
    [
        (MODE_HEADER, retention.map(|it| it.mode().as_str_name().to_owned())),
        (DATE_HEADER, retention.as_ref().and_then(lock::date_text)),
        (HOLD_HEADER, shown("GetObjectLegalHold").and_then(|it| it.is_held).map(|it| lock::hold_status(it).to_owned())),
    ]
}
