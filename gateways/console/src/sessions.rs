//! Login sessions and the one-time link, in memory. Pure: times and secrets are passed in.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::presign::S3Key;
use crate::secret::Digest;
use crate::sso::Person;
use crate::users::User;

const LINK_LIFETIME_S: i64 = 3600;
/// A session ends after this long without a request, or when the clock goes back by as much.
const IDLE_S_MAX: i64 = 12 * 3600;
/// A further login ends the user's least recently used session.
const USER_SESSIONS_MAX: usize = 32;

/// How a session began.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Login {
    Link,
    User(User),
    Key(S3Key),
    Person(Arc<Person>),
}

impl Login {
    pub(crate) fn name(&self) -> String {
        match self {
            Self::Link => "(startup link)".to_owned(),
            Self::User(user) => user.name.clone(),
            Self::Key(key) => format!("(S3 key {})", key.name),
            Self::Person(person) => format!("{}:{}", person.issuer, person.claims.subject),
        }
    }
}

#[derive(Default)]
pub(crate) struct Sessions {
    /// With the time of its creation.
    link: Option<(Digest, i64)>,
    /// With the time of the last request.
    open: BTreeMap<Digest, (Login, i64)>,
}

impl Sessions {
    pub(crate) fn set_link(&mut self, secret: &str, now_s: i64) {
        self.link = Some((Digest::of(secret), now_s));
    }

    /// Whether the link was valid. It is not afterwards.
    pub(crate) fn spend_link(&mut self, secret: &str, now_s: i64) -> bool {
        self.link
            .take_if(|(digest, set_s)| *digest == Digest::of(secret) && (now_s - *set_s).abs() < LINK_LIFETIME_S)
            .is_some()
    }

    pub(crate) fn open(&mut self, id: &str, login: Login, now_s: i64) {
        self.open.retain(|_, (_, used_s)| (now_s - *used_s).abs() < IDLE_S_MAX);
        let own = || self.open.iter().filter(|(_, (other, _))| other.name() == login.name());
        let oldest = own().min_by_key(|(_, (_, used_s))| *used_s).map(|(id, _)| id.clone());
        if let Some(oldest) = oldest.filter(|_| own().count() >= USER_SESSIONS_MAX) {
            self.open.remove(&oldest);
        }
        self.open.insert(Digest::of(id), (login, now_s));
    }

    pub(crate) fn resume(&mut self, id: &str, now_s: i64) -> Option<Login> {
        let (login, used_s) =
            self.open.get_mut(&Digest::of(id)).filter(|(_, used_s)| (now_s - *used_s).abs() < IDLE_S_MAX)?;
        *used_s = now_s;
        Some(login.clone())
    }

    pub(crate) fn close(&mut self, id: &str) {
        self.open.remove(&Digest::of(id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::users::Role;

    #[test]
    fn a_clock_that_was_ahead_prolongs_nothing() {
        let mut sessions = Sessions::default();
        sessions.set_link("link", IDLE_S_MAX);
        sessions.open("admin", Login::Link, IDLE_S_MAX);
        assert_eq!((sessions.spend_link("link", 0), sessions.resume("admin", 0)), (false, None));
    }

    #[test]
    fn a_link_works_once_and_a_wrong_guess_does_not_spend_it() {
        let mut sessions = Sessions::default();
        sessions.set_link("right", 0);
        let attempts = [("wrong", 1), ("right", LINK_LIFETIME_S), ("right", 1), ("right", 1)];
        assert_eq!(attempts.map(|(secret, now_s)| sessions.spend_link(secret, now_s)), [false, false, true, false]);
    }

    #[test]
    fn a_session_ends_when_it_is_idle_but_not_through_the_logins_of_others() {
        let mut sessions = Sessions::default();
        sessions.open("admin", Login::Link, 0);
        let user = User { name: "wall".into(), role: Role::Viewer, created_s: 0, token_blake3: Digest::of("") };
        (1..100).for_each(|now_s| sessions.open(&now_s.to_string(), Login::User(user.clone()), now_s));
        assert_eq!((sessions.open.len(), sessions.resume("1", 100)), (USER_SESSIONS_MAX + 1, None));
        let times = [IDLE_S_MAX - 1, IDLE_S_MAX + 1, 2 * IDLE_S_MAX + 1];
        assert_eq!(times.map(|now_s| sessions.resume("admin", now_s).is_some()), [true, true, false]);
    }
}
