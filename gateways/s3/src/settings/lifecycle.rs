//! When objects, old versions and uploads expire.

mod clock;
pub(crate) mod transition;

use std::collections::BTreeSet;

pub(crate) use clock::Clock;

use holdfast_proto::object::Tag;
use s3s::dto::{self, BucketLifecycleConfiguration, LifecycleRule, Timestamp};
use time::OffsetDateTime;

use crate::error::{Result, require};
use crate::key;

/// The directory of blobs. Applications hold their locations, and only a rule that names it expires them.
const BLOBS: &str = ".blobs/";
const SECOND_NS: i64 = 1_000_000_000;

/// Whole seconds since the epoch.
pub(crate) fn seconds_of(time: &Timestamp) -> i64 {
    OffsetDateTime::from(time.clone()).unix_timestamp()
}

fn is_midnight(time: &Timestamp) -> bool {
    seconds_of(time) % (24 * 3600) == 0
}

/// All parts must hold.
fn filter_of(rule: &LifecycleRule) -> dto::LifecycleRuleAndOperator {
    let dto::LifecycleRuleFilter { and, object_size_greater_than, object_size_less_than, prefix, tag } =
        rule.filter.clone().unwrap_or_default();
    let (prefix, tags) = (prefix.or(rule.prefix.clone()), tag.map(|tag| vec![tag]));
    and.unwrap_or(dto::LifecycleRuleAndOperator { object_size_greater_than, object_size_less_than, prefix, tags })
}

/// Disjoint prefixes, in ascending order, of all keys whose versions a rule can affect.
pub(crate) fn prefixes(lifecycle: &BucketLifecycleConfiguration) -> Vec<String> {
    let affects_versions = |it: &&LifecycleRule| {
        let expires = it.expiration.is_some() || it.noncurrent_version_expiration.is_some();
        it.status.as_str() == "Enabled" && (expires || transition::of_rule(it).next().is_some())
    };
    let rules = lifecycle.rules.iter().filter(affects_versions);
    let mut all = Vec::from_iter(rules.map(|it| filter_of(it).prefix.unwrap_or_default()));
    all.sort();
    all.dedup_by(|next, kept| next.starts_with(kept.as_str()));
    all
}

fn has_size(filter: &dto::LifecycleRuleAndOperator) -> bool {
    filter.object_size_greater_than.or(filter.object_size_less_than).is_some()
}

fn check_filter(rule: &LifecycleRule) -> Result<()> {
    // Ignoring a part of a filter would delete too much.
    let is_clear = |it: &dto::LifecycleRuleFilter| {
        rule.prefix.is_none()
            && (it.and.is_none() || *it == dto::LifecycleRuleFilter { and: it.and.clone(), ..Default::default() })
    };
    require!(
        rule.filter.iter().all(is_clear),
        MalformedXML,
        "A rule has either a prefix or a filter, and nothing beside And."
    );
    require!(rule.filter.iter().all(|it| it.and != Some(Default::default())), MalformedXML, "And cannot be empty.");
    let (filter, mut keys) = (filter_of(rule), BTreeSet::new());
    require!(
        filter.prefix.as_deref().is_none_or(key::is_prefix),
        InvalidArgument,
        "No valid key has the rule's prefix."
    );
    let has_keys =
        filter.tags.iter().flatten().all(|tag| tag.key.as_ref().is_some_and(|it| !it.is_empty() && keys.insert(it)));
    require!(has_keys, InvalidArgument, "The tags of a filter need distinct keys.");
    let (above, below) = (filter.object_size_greater_than, filter.object_size_less_than.unwrap_or(i64::MAX));
    require!(
        above.map_or(below > 0, |above| (0..below.saturating_sub(1)).contains(&above)),
        InvalidArgument,
        "The size range of a filter cannot be empty or negative."
    );
    require!(
        rule.abort_incomplete_multipart_upload.is_none() || !has_size(&filter),
        InvalidRequest,
        "AbortIncompleteMultipartUpload cannot be filtered by size."
    );
    let removes_markers = rule.expiration.iter().any(|it| it.expired_object_delete_marker == Some(true));
    require!(
        !removes_markers || (keys.is_empty() && above.is_none()),
        InvalidRequest,
        "Delete markers have neither tags nor a size."
    );
    Ok(())
}

/// Gives an ID to each rule of a new configuration that has none, and checks it.
pub(crate) fn accept(mut lifecycle: BucketLifecycleConfiguration) -> Result<BucketLifecycleConfiguration> {
    for (number, rule) in lifecycle.rules.iter_mut().enumerate() {
        rule.id.get_or_insert_with(|| format!("unnamed-{number}"));
    }
    check(&lifecycle).map(|()| lifecycle)
}

fn check(lifecycle: &BucketLifecycleConfiguration) -> Result<()> {
    require!(!lifecycle.rules.is_empty(), MalformedXML, "A lifecycle configuration needs a rule.");
    let mut ids = BTreeSet::new();
    for rule in &lifecycle.rules {
        require!(
            rule.id.iter().all(|id| id.len() <= 255 && ids.insert(id)),
            InvalidArgument,
            "Rule IDs must be unique, and have at most 255 bytes."
        );
        require!(
            matches!(rule.status.as_str(), "Enabled" | "Disabled"),
            MalformedXML,
            "The status must be Enabled or Disabled."
        );
        transition::check(rule)?;
        check_filter(rule)?;
        let (old, upload) = (&rule.noncurrent_version_expiration, &rule.abort_incomplete_multipart_upload);
        require!(
            rule.expiration
                .iter()
                .any(|it| it.days.is_some() || it.date.is_some() || it.expired_object_delete_marker != Some(false))
                || old.is_some()
                || upload.is_some()
                || transition::of_rule(rule).next().is_some(),
            InvalidRequest,
            "A rule needs an action."
        );
        let is_valid = rule.expiration.iter().all(|it| match (it.days, &it.date, it.expired_object_delete_marker) {
            (Some(days), None, None | Some(false)) => days > 0,
            (None, Some(date), None | Some(false)) => is_midnight(date),
            (days, date, marker) => days.is_none() && date.is_none() && marker.is_some(),
        });
        require!(
            is_valid,
            InvalidArgument,
            "An expiration has one of: positive Days, a Date at midnight UTC, ExpiredObjectDeleteMarker."
        );
        let is_positive = old.iter().all(|it| {
            it.noncurrent_days.or(it.newer_noncurrent_versions) > Some(0)
                && it.newer_noncurrent_versions.is_none_or(|count| count > 0)
        }) && upload.iter().all(|it| it.days_after_initiation > Some(0));
        require!(is_positive, InvalidArgument, "Days and counts must be positive.");
    }
    Ok(())
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Standing {
    Current,
    Noncurrent {
        newer_count: i32,
    },
    /// A delete marker that is its key's only version.
    LoneMarker,
    Upload,
}

#[derive(Clone, Copy)]
pub(crate) struct Candidate<'a> {
    pub(crate) key: &'a str,
    pub(crate) size_bytes: i64,
    pub(crate) tags: &'a [Tag],
    pub(crate) standing: Standing,
    /// Its age counts from the more recent of these, which after a wrong clock need not be the higher.
    pub(crate) stamps_ns: [i64; 2],
}

#[derive(Clone, Copy)]
enum Deadline {
    Days(i32),
    Date { time_ns: i64 },
}

impl Deadline {
    fn at(date: &Timestamp) -> Self {
        Self::Date { time_ns: seconds_of(date).saturating_mul(SECOND_NS) }
    }

    /// If all clocks are right.
    fn time_ns(self, candidate: &Candidate<'_>, day_ns: i64) -> i64 {
        let [first_ns, second_ns] = candidate.stamps_ns;
        match self {
            Self::Days(days) => first_ns.max(second_ns).saturating_add(day_ns.saturating_mul(days.into())),
            Self::Date { time_ns } => time_ns,
        }
    }
}

impl Candidate<'_> {
    fn matches(&self, rule: &LifecycleRule) -> bool {
        let filter = filter_of(rule);
        let has = |tag: &dto::Tag| {
            self.tags
                .iter()
                .any(|it| tag.key.as_ref() == Some(&it.key) && tag.value.as_deref().unwrap_or_default() == it.value)
        };
        rule.status.as_str() == "Enabled"
            && !(matches!(self.standing, Standing::Upload) && has_size(&filter))
            && filter.prefix.iter().all(|prefix| self.key.starts_with(prefix))
            && filter.tags.iter().flatten().all(has)
            && filter.object_size_greater_than.is_none_or(|bound| self.size_bytes > bound)
            && filter.object_size_less_than.is_none_or(|bound| self.size_bytes < bound)
    }

    fn deadline(&self, rule: &LifecycleRule) -> Option<Deadline> {
        let is_spared_blob =
            || self.key.starts_with(BLOBS) && filter_of(rule).prefix.is_none_or(|it| !it.starts_with(BLOBS));
        let days = match (self.standing, &rule.expiration) {
            (Standing::Current, _) if is_spared_blob() => return None,
            (Standing::LoneMarker, Some(it)) if it.expired_object_delete_marker == Some(true) => 0,
            (Standing::Current, Some(dto::LifecycleExpiration { date: Some(date), .. })) => {
                return Some(Deadline::at(date));
            }
            (Standing::Current | Standing::LoneMarker, expiration) => expiration.as_ref()?.days?,
            (Standing::Noncurrent { newer_count }, _) => {
                let old = rule.noncurrent_version_expiration.as_ref();
                let old = old.filter(|it| newer_count >= it.newer_noncurrent_versions.unwrap_or(0))?;
                // As in MinIO, a count alone applies at any age.
                old.noncurrent_days.or((old.newer_noncurrent_versions > Some(0)).then_some(0))?
            }
            (Standing::Upload, _) => rule.abort_incomplete_multipart_upload.as_ref()?.days_after_initiation?,
        };
        Some(Deadline::Days(days))
    }

    pub(crate) fn has_expired(&self, lifecycle: &BucketLifecycleConfiguration, clock: &Clock) -> bool {
        let matching = lifecycle.rules.iter().filter(|rule| self.matches(rule));
        matching.filter_map(|rule| self.deadline(rule)).any(|deadline| clock.has_reached(deadline, self))
    }

    /// The earliest time at which a rule deletes it, and that rule's ID.
    pub(crate) fn expiry<'a>(
        &self,
        lifecycle: &'a BucketLifecycleConfiguration,
        day_ns: i64,
    ) -> Option<(i64, &'a str)> {
        let matching = lifecycle.rules.iter().filter(|rule| self.matches(rule));
        matching
            .filter_map(|rule| {
                Some((self.deadline(rule)?.time_ns(self, day_ns), rule.id.as_deref().unwrap_or_default()))
            })
            .min()
    }
}
