//! Warnings about open ports, unfinished procedures and certificates that expire. Pure.

use std::net::SocketAddr;

use holdfast_proto::control::Cluster;
use holdfast_proto::security::{Claims, FormerVolmgr, Mode};
use holdfast_security::show_time;

use super::encryption::key_problems;
use super::problem::{Grade, Problem};

/// A rotation needs new credentials on all clients, so it is announced a year ahead.
const AUTHORITY_WARNING_S: i64 = 365 * 24 * 3600;

pub(super) fn of_cluster(cluster: &Cluster) -> Vec<Problem> {
    let security = cluster.security.clone().unwrap_or_default();
    let mut addresses = cluster.nodes.iter().filter_map(|node| node.address.parse::<SocketAddr>().ok());
    // Volume managers of 0.3.0 cannot be told that it is on purpose.
    let is_undeclared = security.is_declared_open == Some(false);
    let open = match security.mode() {
        Mode::Open if is_undeclared => Some(
            "this cluster is open: anyone who can reach its ports can read and modify all data; secure it (see 'holdfast security --help'), or declare it open with 'open = true' or --open on every volume manager"
                .to_owned(),
        ),
        Mode::Open => addresses.find(|address| !address.ip().is_loopback()).map(|address| {
            format!("this cluster is open: anyone who can reach {} can read and modify all data; see 'holdfast security --help'", address.ip())
        }),
        Mode::Enrolling | Mode::Mixed => {
            Some("this cluster is still open: credentials are not required yet; see 'holdfast security status'".to_owned())
        }
        Mode::Required => None,
    };
    let authority = match &security.authorities[..] {
        [_, _, ..] => Some("a CA rotation is unfinished; see 'holdfast security status'".to_owned()),
        [only] if only.expires_s.saturating_sub(security.now_s) < AUTHORITY_WARNING_S => {
            Some(format!("the CA expires at {}; run 'holdfast security rotate-ca'", show_time(only.expires_s)))
        }
        _ => None,
    };
    let open_grade = if is_undeclared { Grade::Degraded } else { Grade::Note };
    let notes = [(open_grade, "open_cluster", open), (Grade::Note, "ca_rotation", authority)]
        .into_iter()
        .filter_map(|(grade, kind, text)| Some(grade.of(kind, text?)));
    let expiring = security.expiring.iter().map(|claims| of_expiring(claims, security.now_s));
    let former = security.former_volmgrs.iter().map(of_former_volmgr);
    notes.chain(former).chain(expiring).chain(security.encryption.iter().flat_map(key_problems)).collect()
}

fn of_former_volmgr(FormerVolmgr { node, address }: &FormerVolmgr) -> Problem {
    Grade::Note.of(
        "ca_key_exposed",
        format!(
            "the directory of the former volume manager {node} at {address} may still give full access; run 'holdfast security rotate-ca', or erase it and run 'holdfast credential revoke volmgr-{node} --erased', and revoke {} if it exists",
            holdfast_security::admin_name_of(*node)
        ),
    )
}

fn of_expiring(claims: &Claims, now_s: i64) -> Problem {
    let (name, verb) = (&claims.name, if claims.expires_s < now_s { "expired" } else { "expires" });
    let remedy = match claims.node() {
        Some(_) => "the node has not renewed it: check its log".to_owned(),
        None => format!("run 'holdfast credential renew {name}' and install the new file"),
    };
    Grade::Note.of(
        "credential_expiring",
        format!("credential '{name}' {verb} at {}; {remedy}, or revoke it", show_time(claims.expires_s)),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::control::Node;
    use holdfast_proto::security::{Authority, Overview};

    fn kinds(address: &str, security: Overview) -> Vec<&'static str> {
        let nodes = vec![Node { address: address.to_owned(), ..Node::default() }];
        of_cluster(&Cluster { nodes, security: Some(security), ..Cluster::default() })
            .iter()
            .map(|problem| problem.kind)
            .collect()
    }

    #[test]
    fn an_open_cluster_is_reported_unless_it_is_on_loopback() {
        let counts = [Mode::Open, Mode::Enrolling, Mode::Mixed, Mode::Required].map(|mode| {
            ["127.0.0.1:7400", "10.0.0.1:7400"]
                .map(|address| kinds(address, Overview { mode: mode.into(), ..Overview::default() }).len())
        });
        assert_eq!(counts, [[0, 1], [1, 1], [1, 1], [0, 0]]);
    }

    #[test]
    fn an_open_cluster_is_a_problem_until_it_is_secured_or_declared_open() {
        let grades = |mode: Mode, is_declared| {
            let security = Overview { mode: mode.into(), is_declared_open: Some(is_declared), ..Overview::default() };
            Vec::from_iter(
                of_cluster(&Cluster { security: Some(security), ..Cluster::default() }).iter().map(|it| it.grade),
            )
        };
        for mode in [Mode::Open, Mode::Enrolling, Mode::Mixed] {
            assert_eq!(grades(mode, false), [Grade::Degraded]);
        }
        assert_eq!([grades(Mode::Required, false), grades(Mode::Open, true)], [[], []]);
    }

    #[test]
    fn a_former_volume_manager_that_may_have_the_ca_key_is_reported() {
        let former_volmgrs = vec![FormerVolmgr { node: 3, address: "10.0.0.3:7400".into() }];
        let security = Overview { mode: Mode::Required.into(), former_volmgrs, ..Overview::default() };
        assert_eq!(kinds("10.0.0.1:7400", security), ["ca_key_exposed"]);
    }

    #[test]
    fn an_expiring_authority_is_reported_a_year_ahead() {
        let authorities = vec![Authority { expires_s: AUTHORITY_WARNING_S, ..Authority::default() }];
        let at = |now_s| kinds("[::1]:1", Overview { authorities: authorities.clone(), now_s, ..Overview::default() });
        assert_eq!([at(0), at(1)], [vec![], vec!["ca_rotation"]]);
    }
}
