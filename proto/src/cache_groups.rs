//! The rules of cache groups that clients, metanodes and commands share.

use std::net::SocketAddr;

use crate::cache::Membership;
use crate::claims::is_name_character;

/// The protocol level of nodes that know the right to join a group.
pub const RIGHT_LEVEL: u32 = 8;
/// The most members of one group.
pub const MEMBERS_MAX: usize = 2048;
const NAME_BYTES_MAX: usize = 64;
const ZONE_BYTES_MAX: usize = 255;

/// Refuses a text that is not the name of a group.
pub fn check_name(name: &str) -> Result<(), &'static str> {
    let is_valid = (1..=NAME_BYTES_MAX).contains(&name.len()) && name.chars().all(is_name_character);
    is_valid.then_some(()).ok_or("the name of a cache group has 1 to 64 lowercase letters, digits, '-', '_' or '.'")
}

impl Membership {
    /// Whether its texts are short, and may be shown.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        let is_address =
            |text: &str| text.is_empty() || text.parse::<SocketAddr>().is_ok_and(|it| it.to_string() == text);
        check_name(&self.group).is_ok()
            && self.zone.len() <= ZONE_BYTES_MAX
            && !self.zone.contains(char::is_control)
            && self.member.as_ref().is_some_and(|it| is_address(&it.address))
    }

    /// The reason why the member does not do its part.
    #[must_use]
    pub fn trouble(&self) -> Option<String> {
        let member = self.member.as_ref()?;
        Some(match self.avoided_count {
            _ if self.members_count as usize > MEMBERS_MAX => "the group is full".to_owned(),
            _ if member.address.is_empty() => "cannot listen".to_owned(),
            _ if member.capacity_bytes == 0 => "its cache is unusable".to_owned(),
            0 => return None,
            count => format!("avoids {count} of {} members", self.members_count),
        })
    }
}
