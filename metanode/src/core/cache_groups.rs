//! The cache groups of a table's sessions ([decision 44](../../../docs/internals/decisions/0044-cache-groups.md)).
//!
//! They are not replicated: each keep-alive repeats its session's membership.

use holdfast_common::checksum::crc32c;
use holdfast_common::limits::SESSION_KEEPALIVE_MS;
use holdfast_common::{SessionId, Term};
use holdfast_proto::Wire as _;
use holdfast_proto::cache::{Membership, Roster};
use holdfast_proto::cache_groups::MEMBERS_MAX;
use holdfast_proto::meta::SessionInfo;
use holdfast_security::{Action, Peer, authorize};
use std::collections::BTreeMap;

const INTERVAL_MS: u64 = SESSION_KEEPALIVE_MS as u64;
/// A member leaves after this silence. A new leader has heard of all members after as long.
const SILENCE_MS: u64 = 5 * INTERVAL_MS;

/// A member sees all that the others read, so their credentials must have the same limits.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    name: String,
    zone: String,
    /// `None` for plaintext.
    limits: Option<(u64, i64, bool)>,
}

#[derive(Debug)]
struct Heard {
    key: Key,
    membership: Membership,
    at_ms: u64,
}

/// The memberships that one leader has heard.
#[derive(Debug, Default)]
pub(crate) struct CacheGroups {
    term: Option<Term>,
    since_ms: u64,
    swept_ms: u64,
    heard: BTreeMap<SessionId, Heard>,
    /// Those of groups that have not changed since they were listed. They may exceed the limit of members.
    rosters: BTreeMap<Key, Roster>,
}

/// A keep-alive that the leader has accepted.
#[derive(Clone, Copy)]
pub(crate) struct Arrival<'a> {
    pub(crate) volume: u64,
    pub(crate) session: SessionId,
    pub(crate) peer: &'a Peer,
    pub(crate) term: Term,
    pub(crate) now_ms: u64,
}

impl CacheGroups {
    /// Returns the answer to a membership, or `None` if the session may not be a member.
    pub(crate) fn note(
        &mut self,
        Arrival { volume, session, peer, term, now_ms }: Arrival<'_>,
        mut membership: Membership,
        is_revoked: impl Fn(u64) -> bool,
    ) -> Option<Roster> {
        (membership.is_valid() && authorize(peer, Action::Cache(volume)).is_ok()).then_some(())?;
        if self.term != Some(term) {
            *self = Self { term: Some(term), since_ms: now_ms, ..Self::default() };
        }
        self.sweep(now_ms, is_revoked);
        membership.member.as_mut()?.credential = peer.claims().map(|it| it.id);
        let limits =
            peer.claims().map(|_| peer.limits()).map(|it| (it.directory, it.directory_btime_ns, it.root_squash));
        let key = Key { name: membership.group.clone(), zone: membership.zone.clone(), limits };
        let (known_digest, known_count) = (membership.known_digest, membership.members_count as usize);
        self.insert(session, Heard { key: key.clone(), membership, at_ms: now_ms });
        let is_settling = now_ms < self.since_ms + SILENCE_MS;
        let Roster { digest, members } = self.roster(key);
        // A partial roster would move the homes of blocks, only to move them back.
        let keeps = known_digest == Some(*digest) || (is_settling && members.len() < known_count);
        let members = if keeps { Vec::new() } else { members.iter().take(MEMBERS_MAX + 1).cloned().collect() };
        Some(Roster { digest: *digest, members })
    }

    fn insert(&mut self, session: SessionId, heard: Heard) {
        let former = self.heard.remove(&session);
        if former.as_ref().is_none_or(|it| it.key != heard.key || it.membership.member != heard.membership.member) {
            for changed in former.iter().chain([&heard]) {
                self.rosters.remove(&changed.key);
            }
        }
        self.heard.insert(session, heard);
    }

    fn sweep(&mut self, now_ms: u64, is_revoked: impl Fn(u64) -> bool) {
        if now_ms < self.swept_ms + INTERVAL_MS / 2 {
            return;
        }
        self.swept_ms = now_ms;
        let has_left = |_: &SessionId, it: &mut Heard| {
            let credential = it.membership.member.as_ref().and_then(|member| member.credential);
            now_ms > it.at_ms + SILENCE_MS || credential.is_some_and(&is_revoked)
        };
        for (_, left) in self.heard.extract_if(.., has_left) {
            self.rosters.remove(&left.key);
        }
    }

    fn roster(&mut self, key: Key) -> &Roster {
        self.rosters.entry(key).or_insert_with_key(|key| {
            let members = self.heard.values().filter(|it| it.key == *key).filter_map(|it| it.membership.member.clone());
            let roster = Roster { digest: 0, members: members.collect() };
            Roster { digest: crc32c(&roster.encode_to_vec()), ..roster }
        })
    }

    /// Adds the memberships that are current.
    pub(crate) fn describe(&self, sessions: &mut [SessionInfo], now_ms: u64) {
        for info in sessions {
            let heard = self.heard.get(&SessionId(info.session)).filter(|it| now_ms <= it.at_ms + SILENCE_MS);
            info.cache = heard.map(|it| Box::new(it.membership.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::cache::Member;
    use holdfast_proto::security::claims::Grant;
    use holdfast_proto::security::{Claims, ClientGrant, Limits};

    const VOLUME: u64 = 7;

    fn holder(id: u64, grant: ClientGrant) -> Peer {
        Peer::Holder(Claims { id, grant: Some(Grant::Client(grant)), ..Claims::default() }.into())
    }

    fn sharing() -> ClientGrant {
        ClientGrant { volume: VOLUME, shares_cache: true, ..ClientGrant::default() }
    }

    fn membership(seed: u64) -> Membership {
        let member = Some(Member { seed, credential: Some(999), ..Member::default() });
        Membership { group: "a".to_owned(), member, ..Membership::default() }
    }

    /// The seeds in the answer. A session is numbered like its seed, and credential 13 is revoked from the first second on.
    fn note(groups: &mut CacheGroups, peer: &Peer, sent: Membership, term: u64, now_ms: u64) -> Option<Vec<u64>> {
        let session = SessionId(sent.member.as_ref().unwrap().seed);
        let arrival = Arrival { volume: VOLUME, session, peer, term: Term(term), now_ms };
        let roster = groups.note(arrival, sent, |id| id == 13 && now_ms >= 1000)?;
        assert!(roster.members.iter().all(|it| it.credential != Some(999)));
        Some(roster.members.iter().map(|it| it.seed).collect())
    }

    #[test]
    fn a_group_has_one_name_zone_and_kind_of_credential() {
        let (groups, whole) = (&mut CacheGroups::default(), holder(1, sharing()));
        let limited = |limits| holder(2, ClientGrant { limits: Some(limits), ..sharing() });
        let others = [
            (whole.clone(), membership(1)),
            (whole.clone(), Membership { group: "b".to_owned(), ..membership(2) }),
            (whole, Membership { zone: "east".to_owned(), ..membership(3) }),
            (limited(Limits { directory: 5, ..Limits::default() }), membership(4)),
            (limited(Limits { root_squash: true, ..Limits::default() }), membership(5)),
            (Peer::Open, membership(6)),
        ];
        for (seed, (peer, sent)) in (1..).zip(others) {
            assert_eq!(note(groups, &peer, sent, 1, 0), Some(vec![seed]));
        }
        let reader = holder(3, ClientGrant { read_only: true, ..sharing() });
        assert_eq!(note(groups, &reader, membership(7), 1, 0), Some(vec![1, 7]));
    }

    #[test]
    fn a_member_needs_the_right_and_texts_that_can_be_shown() {
        let groups = &mut CacheGroups::default();
        for grant in [ClientGrant { shares_cache: false, ..sharing() }, ClientGrant { volume: 8, ..sharing() }] {
            assert_eq!(note(groups, &holder(1, grant), membership(1), 1, 0), None);
        }
        let member = Some(Member { address: "host:1".to_owned(), ..Member::default() });
        for sent in [
            Membership { group: "a b".to_owned(), ..membership(1) },
            Membership { zone: "\x1b[2J".to_owned(), ..membership(1) },
            Membership { member, ..membership(1) },
        ] {
            assert_eq!(note(groups, &Peer::Open, sent, 1, 0), None);
        }
    }

    #[test]
    fn silent_and_revoked_members_leave() {
        let (groups, peer) = (&mut CacheGroups::default(), holder(1, sharing()));
        note(groups, &holder(13, sharing()), membership(2), 1, 0);
        note(groups, &peer, membership(3), 1, 0);
        let seen = [0, 1000, 6000].map(|now_ms| note(groups, &peer, membership(1), 1, now_ms).unwrap());
        assert_eq!(seen, [vec![1, 2, 3], vec![1, 3], vec![1]]);
    }

    #[test]
    fn a_roster_is_sent_once_and_a_new_leader_waits_for_the_other_members() {
        let groups = &mut CacheGroups::default();
        note(groups, &Peer::Open, membership(2), 1, 0);
        let arrival = Arrival { volume: VOLUME, session: SessionId(1), peer: &Peer::Open, term: Term(1), now_ms: 0 };
        let known_digest = groups.note(arrival, membership(1), |_| false).map(|it| it.digest);
        let sent = Membership { known_digest, members_count: 2, ..membership(1) };
        let seen = [(1, 1), (2, 2), (2, 4000), (2, 6000)];
        let seen = seen.map(|(term, now_ms)| note(groups, &Peer::Open, sent.clone(), term, now_ms).unwrap());
        assert_eq!(seen, [vec![], vec![], vec![], vec![1]]);
    }
}
