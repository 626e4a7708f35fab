//! The commands that look after a cluster, as a shell sees them.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

use std::process::Command;

use holdfast_volmgr::VolmgrConfig;

/// Standard output without its last line's end, and the exit code.
fn holdfast(volmgr: &str, words: &str) -> (String, i32) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_holdfast"));
    let ended = command.args(words.split(' ')).env("HOLDFAST_VOLMGR", volmgr).output().unwrap();
    (String::from_utf8(ended.stdout).unwrap().trim_end().to_owned(), ended.status.code().unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exit_codes_say_how_the_cluster_is_and_settings_say_what_they_are_now() {
    let home = tempfile::tempdir().unwrap();
    holdfast_volmgr::format(home.path()).unwrap();
    holdfast_node::security::declare_open(home.path()).unwrap();
    let config = VolmgrConfig {
        directory: home.path().to_owned(),
        listen: "127.0.0.1:0".parse().unwrap(),
        others: None,
        master_key: Default::default(),
    };
    let volmgr = holdfast_volmgr::start(config).await.unwrap();
    let address = volmgr.local_addr().to_string();
    let run = |words| holdfast(&address, words);
    let field = |words, pointer| {
        let (said, code) = run(words);
        assert_eq!(code, 0, "{said}");
        serde_json::from_str::<serde_json::Value>(&said).unwrap().pointer(pointer).unwrap().clone()
    };
    assert_eq!(run("status").1, 0);
    assert_eq!(field("status --json", "/state"), "healthy");
    assert_eq!(field("status --json", "/problems/0/kind"), "no_nodes");
    assert_eq!(field("pause-healing --json", "/paused"), true);
    assert_eq!(run("status").1, 3);
    let set = r#"{"balance":null,"balance_off":false,"balancing":false,"grace_ms":0,"held_back":"healing is paused","host_grace_ms":3600000,"paused":true,"scrub_period_ms":2592000000,"share_percent":25}"#;
    assert_eq!(run("cluster set --grace 0 --json"), (set.to_owned(), 0));
    assert_eq!(
        run("resume-healing --json").0,
        r#"{"balance":null,"balance_off":false,"balancing":false,"grace_ms":0,"held_back":null,"host_grace_ms":3600000,"paused":false,"scrub_period_ms":2592000000,"share_percent":25}"#
    );
    assert_eq!(run("status --json").1, 0);
    assert_eq!(run("cluster set --grace soon").1, 2);
    assert_eq!(run("cluster set").1, 2);
    assert_eq!(field("cluster set --scrub-period 0 --json", "/scrub_period_ms"), 0);
    assert_eq!(field("task show balance --json", "/state"), "done");
    assert_eq!(field("task cancel balance --json", "/state"), "cancelled");
    assert_eq!([field("task list --json", "/0/kind"), field("task list --json", "/0/state")], ["balance", "cancelled"]);
    assert!(run("status").0.contains("--balance on"));
    assert_eq!(run("task show balance --wait").1, 1);
    assert_eq!((run("cluster set --balance on").1, run("task list --json").0.as_str()), (0, "[]"));
    assert_eq!((run("cluster set --balance later").1, run("task cancel 0").1), (2, 2));
    volmgr.shutdown().await;
    assert_eq!(run("status").1, 1);
}

#[test]
fn each_test_switch_warns_at_the_start() {
    for name in ["HOLDFAST_FEATURE_LEVEL", "HOLDFAST_FUSE_DISABLE", "HOLDFAST_S3_DAY", "HOLDFAST_SHORT_TIMERS"] {
        for (value, count) in [("1", 1), ("", 0)] {
            let mut command = Command::new(env!("CARGO_BIN_EXE_holdfast"));
            let ended = command.args(["sync", "/nonexistent"]).env_clear().env(name, value).output().unwrap();
            let log = String::from_utf8_lossy(&ended.stderr);
            assert_eq!(log.lines().filter(|it| it.contains("WARN") && it.contains(name)).count(), count, "{log}");
        }
    }
}
