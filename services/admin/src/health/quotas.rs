//! Quotas that are nearly or completely used. Pure.

use holdfast_proto::control::{Volume, VolumeState};
use holdfast_proto::volume::Quota;

use super::problem::{Grade, Problem};
use crate::text::show_size;
use crate::volume::{account_name, own_quota};

const NAMED_MAX: usize = 3;

pub(super) fn of_volume(volume: &Volume) -> impl Iterator<Item = Problem> {
    let (name, own) = (&volume.name, own_quota(volume));
    let nearly_full = |quota: &Quota| quota.percent().filter(|it| *it >= Quota::NEARLY_FULL_PERCENT);
    let of_own = nearly_full(&own).map(|percent| {
        let state =
            if percent < 100 { format!("has used {percent}% of") } else { "is full: it has reached".to_owned() };
        let text = format!(
            "volume '{name}' {state} its quota of {}; delete files, or run 'holdfast volume set {name} --quota SIZE'",
            show_size(own.limit_bytes)
        );
        Grade::Note.of("volume_quota", text)
    });
    let mut full = (volume.fullest_quotas.iter())
        .filter_map(|it| Some(format!("{} {}%", account_name(it), nearly_full(&it.quota?)?)));
    let named = Vec::from_iter(full.by_ref().take(NAMED_MAX)).join(", ");
    let more = if full.next().is_some() { " and more" } else { "" };
    let text =
        format!("volume '{name}': quotas are full or nearly so ({named}{more}); see 'holdfast quota list {name}'");
    let concerned = volume.fullest_quotas.iter().filter(|it| it.quota.as_ref().and_then(nearly_full).is_some());
    let subjects = concerned.map(account_name).collect();
    let of_others = (!named.is_empty()).then(|| Problem { subjects, ..Grade::Note.of("quota", text) });
    let all = of_own.into_iter().chain(of_others).filter(|_| volume.state() == VolumeState::Active);
    all.map(|problem| Problem { volume: Some(name.clone()), ..problem })
}
