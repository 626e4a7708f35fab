use super::*;

#[test]
fn disks_that_share_a_file_system_do_not_count_its_free_bytes_twice() {
    let grant = |file_system| DiskGrant {
        granted_bytes: 1700,
        file_system,
        file_system_free_bytes: 1600,
        ..DiskGrant::default()
    };
    let (here, there) = (IpAddr::from([127, 0, 0, 1]), IpAddr::from([127, 0, 0, 2]));
    let granted = [(here, grant(5)), (here, grant(5)), (there, grant(5)), (here, grant(0))];
    assert_eq!(shared_once(&granted), [659, 659, 1600, 1600]);
}

#[test]
fn the_best_stripe_decides_what_can_be_stored() {
    let code = CodeMode::new(4, 2).unwrap();
    assert_eq!(storable_bytes(vec![10; 6], code), 40);
    // Two full disks: 2+2 over the other four.
    assert_eq!(storable_bytes(vec![10, 0, 10, 10, 0, 10], code), 20);
    // One nearly full disk: 3+2 beats 4+2.
    assert_eq!(storable_bytes(vec![10, 10, 10, 10, 10, 1], code), 30);
    assert_eq!(storable_bytes(vec![10, 10], code), 0);
    let zoned = CodeMode::new(6, 12).unwrap().with_zones(2);
    assert_eq!(storable_bytes(vec![10; 9], zoned), 60, "one zone is unreachable");
    assert_eq!(storable_bytes([10, 0].repeat(9), zoned), 0, "one zone is full");
}

#[test]
fn a_cover_is_used_up_by_what_is_flushed_and_by_time() {
    let code = CodeMode::new(2, 1).unwrap();
    let grant = |bytes, status: Status| {
        let grant = DiskGrant { granted_bytes: bytes, status: status.into(), ..DiskGrant::default() };
        (IpAddr::from([127, 0, 0, 1]), grant)
    };
    let mut cover = Cover::default();
    let (now, soon) = (Moment(0), Moment(0) + SPACE_RENEW_AFTER);
    assert!(!cover.covers(0, now));
    // One answer is not more than the parity; a failed disk says nothing.
    let too_few = [grant(1700, Status::Ok), grant(1700, Status::DiskFailed)];
    assert_eq!(cover.granted(&too_few, code, now), Granted::Unknown);
    let enough = [grant(1700, Status::Ok), grant(1700, Status::Ok), grant(0, Status::NoSpace)];
    assert_eq!(cover.granted(&enough, code, now), Granted::Known);
    assert!(cover.covers(1600, now) && !cover.covers(1601, now));
    cover.flushed(600);
    assert!(cover.covers(1000, now) && !cover.covers(1001, now));
    assert!(!cover.covers(1, soon) && !cover.is_fresh(soon));
    cover.forget();
    assert!(!cover.is_fresh(now));
}

#[test]
fn a_grant_of_an_unknown_status_promises_nothing() {
    let host = IpAddr::from([127, 0, 0, 1]);
    let grant = |status| DiskGrant { status, granted_bytes: 1 << 20, ..DiskGrant::default() };
    let code = CodeMode::new(2, 1).unwrap();
    let mut cover = Cover::default();
    let unknown = cover.granted(&[(host, grant(0)), (host, grant(999)), (host, grant(999))], code, Moment(0));
    assert_eq!((unknown, cover.covers(1, Moment(0))), (Granted::Unknown, false));
    let known = cover.granted(&[(host, grant(0)), (host, grant(0)), (host, grant(999))], code, Moment(0));
    assert_eq!((known, cover.covers(1000, Moment(0))), (Granted::Known, true), "two disks are enough");
}
