//! The members of cache groups in `holdfast client list`.

use holdfast_proto::cache::Membership;
use holdfast_proto::meta::SessionInfo;
use serde_json::{Value, json};

use crate::common::admin::cell;
use crate::common::output::{listing, row, show_size};

const HEAD: [&str; 11] =
    ["CLIENT", "CACHE GROUP", "ZONE", "ADDRESS", "MEMBERS", "SIZE", "LOCAL", "PEERS", "DATANODES", "SERVED", "STATE"];

fn unless_empty(text: &str) -> Option<&str> {
    Some(text).filter(|it| !it.is_empty())
}

pub(super) fn json_of(it: &Membership) -> Value {
    let (member, traffic) = (it.member.clone().unwrap_or_default(), it.traffic.unwrap_or_default());
    json!({
        "name": it.group, "zone": unless_empty(&it.zone), "address": unless_empty(&member.address),
        "members": it.members_count, "avoided": it.avoided_count, "size_bytes": member.capacity_bytes,
        "local_bytes": traffic.local_bytes, "peer_bytes": traffic.peer_bytes,
        "datanode_bytes": traffic.datanode_bytes, "served_bytes": traffic.served_bytes, "trouble": it.trouble(),
    })
}

fn cells(client: &SessionInfo) -> Option<Vec<String>> {
    let it = client.cache.as_deref()?;
    let (member, traffic) = (it.member.as_ref()?, it.traffic.unwrap_or_default());
    let [zone, address] = [&it.zone, &member.address].map(|text| cell(unless_empty(text)));
    let mut cells = row![client.session, it.group, zone, address, it.members_count, show_size(member.capacity_bytes)];
    cells
        .extend([traffic.local_bytes, traffic.peer_bytes, traffic.datanode_bytes, traffic.served_bytes].map(show_size));
    cells.push(it.trouble().unwrap_or_else(|| "ok".to_owned()));
    Some(cells)
}

/// Adds the table of members to that of all clients, if there are any.
pub(super) fn below(text: String, clients: &[SessionInfo]) -> String {
    let rows = Vec::from_iter(clients.iter().filter_map(cells));
    if rows.is_empty() { text } else { format!("{}\n\n{}", text.trim_end(), listing(HEAD, rows)) }
}
