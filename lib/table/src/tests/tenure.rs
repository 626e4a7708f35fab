//! Tenures: one holder at a time, and none returns after its successor.

use super::Fixture;
use crate::level::TENURE_LEVEL;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Code, ExpireSessions, OpenSession, Tenure};

fn open(key: &'static str, token: u64, begins: bool) -> Op {
    let tenure = Some(Tenure { token, begins });
    Op::OpenSession(OpenSession { client_key: key.into(), description: key.into(), tenure, ..OpenSession::default() })
}

fn admitted(fixture: &mut Fixture, key: &'static str, token: u64, begins: bool) -> u64 {
    let answer = fixture.lead(open(key, token, begins));
    assert_eq!((answer.code(), answer.number), (Code::Ok, token));
    answer.session
}

fn expire(fixture: &mut Fixture, session: u64) {
    fixture.lead(Op::ExpireSessions(ExpireSessions { sessions: vec![session] }));
}

#[test]
fn a_tenure_begins_only_after_all_sessions_of_the_last_one() {
    let mut fixture = Fixture::new();
    let sessions = [admitted(&mut fixture, "first", 1, true), admitted(&mut fixture, "second", 1, false)];
    for session in sessions {
        // Not even the holder's key takes the volume from it.
        let answer = fixture.lead(open("second", 2, true));
        assert_eq!((answer.code(), answer.detail), (Code::Exists, format!("client {}, second", sessions[1])));
        assert_ne!(fixture.open_session(b"backup"), 0);
        expire(&mut fixture, session);
    }
    admitted(&mut fixture, "other", 2, true);
}

#[test]
fn a_holder_returns_unless_another_has_begun_meanwhile() {
    let mut fixture = Fixture::new();
    for (token, begins) in [(1, true), (1, false), (2, true)] {
        let session = admitted(&mut fixture, "mount", token, begins);
        expire(&mut fixture, session);
    }
    assert_eq!(fixture.lead(open("mount", 1, false)).code(), Code::Stale);
}

#[test]
fn an_eviction_ends_a_tenure_and_a_repeated_request_does_not() {
    let mut fixture = Fixture::new();
    for begins in [true, true, false, false] {
        admitted(&mut fixture, "mount", 1, begins);
    }
    fixture.open_session(b"mount");
    assert_eq!(fixture.lead(open("replacement", 1, false)).code(), Code::Stale);
    assert_eq!(fixture.lead(open("replacement", 0, false)).code(), Code::Invalid);
    admitted(&mut fixture, "other", 2, true);
}

#[test]
fn a_tenure_needs_its_feature_level() {
    let fixture = Fixture::at_level(TENURE_LEVEL - 1, 0);
    assert_eq!(fixture.table.check_level(&open("mount", 1, true)), Err(Code::NotSupported));
}
