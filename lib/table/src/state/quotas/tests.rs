//! Quotas and reservations without a table.

use super::*;
use holdfast_common::SessionId;
use holdfast_proto::meta::ReserveQuota;

const SESSION: SessionId = SessionId(1);

/// User 5 may have 1,000 bytes.
fn quotas(counted_below: u64) -> Quotas {
    let (mut quotas, account) = (Quotas::default(), Some(Account { kind: AccountKind::User.into(), id: 5 }));
    quotas.insert(Quota { account, limit_bytes: 1000, counted_below, ..Quota::default() }).unwrap();
    quotas
}

fn file(bytes: u64) -> Footprint {
    quotas(COUNTED).footprint(Some((5, 6)), std::iter::empty(), bytes)
}

#[test]
fn growth_must_fit_beside_reservations_and_shrinking_always_fits() {
    let (mut quotas, mut reserved) = (quotas(COUNTED), Reservations::default());
    let payer = quotas.payer(file(0), &reserved);
    reserved.set(SESSION, &mut 0, &payer, 400).unwrap();
    let mut fits = |from, to| quotas.book(vec![(InodeId(2), file(from), file(to))], &reserved).unwrap();
    assert_eq!([fits(0, 600), fits(600, 602), fits(602, 601)], [true, false, true]);
    reserved.end_session(SESSION, 0).unwrap();
    assert_eq!(quotas.free_for(&payer, &reserved, 0), 399);
    assert_eq!(reserved, Reservations::default());
}

#[test]
fn a_new_quota_is_counted_in_bounded_steps() {
    let files_from = |first: InodeId| (first.0.max(1)..=3).map(|id| (InodeId(id), file(10)));
    let state = |quotas: &Quotas| (quotas.accounts_from(0).next().unwrap().1.used_bytes, quotas.is_counting());
    let first = quotas(0).after_count(2, files_from);
    let second = first.after_count(2, files_from);
    assert_eq!([state(&first), state(&second)], [(20, true), (30, false)]);
    assert!(second.add_up_to(files_from(InodeId(1))) && !second.add_up_to(files_from(InodeId(2))));
}

#[test]
fn slack_is_a_part_of_what_is_free_and_giving_back_never_fails() {
    let (mut reserved, payer) = (Reservations::default(), Bytes::from_static(&[1; 8]));
    reserved.set(SESSION, &mut 0, &payer, 100).unwrap();
    let grant = |bytes, free_bytes, available_bytes: u64| {
        let op = ReserveQuota { bytes, slack_bytes: 50, payer: payer.clone(), needed_for: 0 };
        let held = reserved.held(SESSION, 0, &op.payer);
        reserved.grant(
            &op,
            (SESSION, held),
            u64::saturating_add(free_bytes, held),
            || available_bytes,
            |total| total <= 100 + available_bytes,
        )
    };
    assert_eq!([grant(200, 260, 9000), grant(200, 9000, 320), grant(200, 9000, 9000)], [210, 220, 250].map(Some));
    assert_eq!([grant(200, 99, 9000), grant(200, 9000, 99), grant(60, 0, 0)], [None, None, Some(60)]);
}
