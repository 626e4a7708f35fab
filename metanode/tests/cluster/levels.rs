//! Protocol levels of clients: reported, listed and enforced.

use holdfast_common::limits::PROTOCOL_LEVEL;
use holdfast_proto::control::{ClientLevels, OlderClient};
use holdfast_proto::meta::{Code, ListSessions, read_request};

use crate::support::{Cluster, MetaClient, PATIENCE, until};
use crate::{create, keep_alive, lookup};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_reports_and_lists_the_level_of_a_session_once_it_has_heard_its_keep_alive() {
    let cluster = Cluster::with_volume(1).await;
    let mut client = MetaClient::open_session(&cluster, b"a").await;
    let session = client.session;
    let reports = |wanted: &ClientLevels| {
        let unbound = vec![OlderClient { session, level: wanted.lowest.unwrap_or(0), description: "test".into() }];
        let wanted = &ClientLevels { unbound, ..wanted.clone() };
        cluster.known().reports.values().flatten().any(|report| report.clients.as_ref() == Some(wanted))
    };
    until("the session is unheard", || reports(&ClientLevels { incomplete: true, ..ClientLevels::default() })).await;
    client.read(&cluster, keep_alive(vec![], None)).await;
    let heard = ClientLevels { lowest: Some(PROTOCOL_LEVEL), ..ClientLevels::default() };
    until("its level is reported", || reports(&heard)).await;
    let listed = client.read(&cluster, read_request::Op::ListSessions(ListSessions::default())).await.sessions;
    assert_eq!(listed[0].protocol_level, Some(PROTOCOL_LEVEL));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_below_the_minimum_is_refused_with_or_without_a_session_also_after_a_restart() {
    let mut cluster = Cluster::with_volume(1).await;
    let (mut client, mut sessionless) = (MetaClient::open_session(&cluster, b"a").await, MetaClient::new());
    assert_eq!(sessionless.read(&cluster, lookup(b"file")).await.code(), Code::NotFound);
    cluster.known().minimum_client_level = PROTOCOL_LEVEL + 1;
    let refused = async { while sessionless.read(&cluster, lookup(b"file")).await.code() != Code::NotPermitted {} };
    tokio::time::timeout(PATIENCE, refused).await.expect("the metanode learns the minimum");
    let answer = client.mutate(&cluster, create(b"file", false)).await;
    assert!(answer.code() == Code::NotPermitted && answer.detail.contains("upgrade holdfast"), "{answer:?}");

    // It sends the next heartbeat only after it has written the last answer down.
    cluster.known().reports.clear();
    until("another heartbeat", || !cluster.known().reports.is_empty()).await;
    cluster.stop(0).await;
    cluster.known().minimum_client_level = 0;
    cluster.start(0).await;
    assert_eq!(sessionless.read(&cluster, lookup(b"file")).await.code(), Code::NotPermitted);
}
