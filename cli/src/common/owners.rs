//! Users and groups, by the names that they have on this host.

use anyhow::{Context as _, Result};
use holdfast_common::name_service::external_account;
use nix::unistd::{Group, User};

pub(crate) fn parse_user(text: &str) -> Result<u32> {
    text.parse().or_else(|_| {
        let id = User::from_name(text)?.map(|user| user.uid.as_raw());
        id.or_else(|| Some(external_account("passwd", text)?.1)).context("no such user on this host")
    })
}

pub(crate) fn parse_group(text: &str) -> Result<u32> {
    text.parse().or_else(|_| {
        let id = Group::from_name(text)?.map(|group| group.gid.as_raw());
        id.or_else(|| Some(external_account("group", text)?.1)).context("no such group on this host")
    })
}

/// Its name, or else its number.
pub(crate) fn user_name(uid: u32) -> String {
    User::from_uid(uid.into()).ok().flatten().map_or_else(|| external_name("passwd", uid), |it| it.name)
}

pub(crate) fn group_name(gid: u32) -> String {
    Group::from_gid(gid.into()).ok().flatten().map_or_else(|| external_name("group", gid), |it| it.name)
}

fn external_name(database: &str, id: u32) -> String {
    external_account(database, &id.to_string()).map_or_else(|| id.to_string(), |it| it.0)
}
