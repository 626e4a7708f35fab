use super::*;

/// The options that `defaults` resets, and those that it keeps, each with a value that is not the default.
const OF_FUSE: &str = "ro,dev,suid,allow_dev,allow_suid,noexec,nosymfollow,noatime,nodiratime,relatime,strictatime,\
    sync,dirsync,asyncdirs,noasyncdirs,syncfs,nosyncfs,idmap,noidmap,sharedmaps,allow_other,noallow_other,\
    max_read=64K,readahead=32K,fuse_threads=3";
const OF_SESSION: &str = "credential=none,memory=64M,cache_dir=c,cache_size=1G,read_limit=1M,write_limit=2M,\
    ops_limit=3,metrics=127.0.0.1:7410,open_metrics,retry=2min,soft,timeout=5s,strictlocks,client_key=a=b,\
    zone=east,inline,noinline,prefetch=8M,flush_jobs=4,connections=2,tenure=7,holder=h,cache_group=g,cache_port=1-2";

fn parse(list: &str) -> MountOptions {
    MountOptions::parse(list, false).unwrap()
}

fn remount(list: &str, listed: &str) -> Remount {
    Remount::new(&Vec::from_iter(list.split(',').map(str::to_owned)), listed)
}

#[test]
fn each_spelling_has_one_declaration() {
    for declaration in TABLE {
        for name in declaration.names() {
            let option = if matches!(declaration.form, Form::Value { .. }) { format!("{name}=") } else { name.into() };
            assert_eq!(TABLE.iter().filter(|it| it.matches(&option)).count(), 1, "{option}");
        }
    }
}

#[test]
fn a_flag_takes_no_value_and_changes_only_flags() {
    for declaration in TABLE.iter().filter(|it| it.scope == Scope::Flag) {
        for name in declaration.names() {
            assert_eq!(parse(name), MountOptions { flags: flags_of([name].into_iter()), ..MountOptions::default() });
        }
    }
}

#[test]
fn the_options_of_the_session_reach_their_fields() {
    let expected = MountOptions {
        credential: Some("none".into()),
        memory_bytes: 64 << 20,
        cache_directory: Some("c".into()),
        cache_size_bytes: Some(1 << 30),
        cache_group: Some("g".into()),
        cache_ports: Some(1..=2),
        rate_limits: RateLimits { read_bytes_per_s: 1 << 20, write_bytes_per_s: 2 << 20, operations_per_s: 3 },
        metrics: Some(([127, 0, 0, 1], 7410).into()),
        open_metrics: true,
        retry: Some(Duration::from_secs(120)),
        timeout: Some(Duration::from_secs(5)),
        has_strict_locks: true,
        client_key: Some("a=b".into()),
        zone: Some("east".into()),
        inlines: Some(false),
        streams: StreamSettings { prefetch_bytes: Some(8 << 20), flush_jobs: Some(4), connections: Some(2) },
        tenure: Some(7),
        holder: Some("h".into()),
        ..MountOptions::default()
    };
    assert_eq!(parse(OF_SESSION), expected);
    assert_eq!(["", "inline"].map(|list| parse(list).inlines), [None, Some(true)]);
}

#[test]
fn the_options_of_fuse_reach_their_fields() {
    let expected = MountOptions {
        sync_writes: true,
        passes_syncs: Some(false),
        id_mapping: Some(true),
        shares_mappings: true,
        allow_other: Some(false),
        readahead_bytes: 32 << 10,
        ..MountOptions::default()
    };
    assert_eq!(parse("sync,nosyncfs,idmap,sharedmaps,noallow_other,readahead=32K"), expected);
}

#[test]
fn defaults_resets_the_preceding_options_of_fuse_and_no_others() {
    for option in OF_FUSE.split(',').chain(OF_SESSION.split(',')) {
        assert_ne!(parse(option), MountOptions::default(), "{option}");
        assert_eq!(parse(&format!("defaults,{option}")), parse(option), "{option}");
    }
    assert_eq!(parse(&format!("{OF_FUSE},{OF_SESSION},defaults")), parse(OF_SESSION));
    assert_eq!(parse("ro,defaults,noexec,defaults"), MountOptions::default());
    assert!(MountOptions::parse("max_read=1,defaults", false).is_err());
}

#[test]
fn threads_follow_the_cores_unless_they_are_set() {
    assert_eq!([1, 32, 512].map(|cores| MountOptions::default().threads_count(cores)), [2, 16, 64]);
    assert_eq!(parse("fuse_threads=5").threads_count(32), 5);
}

#[test]
fn devices_and_suid_work_only_if_asked_for() {
    assert_eq!(parse("").flags, MsFlags::MS_NODEV | MsFlags::MS_NOSUID);
    assert_eq!(parse("suid,dev").flags, MsFlags::empty());
    assert_eq!(parse("allow_suid,allow_dev"), parse("suid,dev"));
    assert_eq!(parse("nodev,nosuid,noexec").flags, MsFlags::MS_NODEV | MsFlags::MS_NOSUID | MsFlags::MS_NOEXEC);
}

#[test]
fn of_two_that_contradict_the_last_one_counts() {
    assert_eq!(["ro,rw", "rw,ro"].map(|list| parse(list).is_read_only()), [false, true]);
    assert_eq!(parse("suid,dev,noatime,relatime").flags, MsFlags::MS_RELATIME);
    assert_eq!(parse("suid,dev,strictatime,atime,norelatime").flags, MsFlags::MS_STRICTATIME);
    assert_eq!(parse("suid,dev,nosymfollow,rw,noatime,atime").flags, NO_SYMFOLLOW);
    for list in ["relatime,norelatime", "strictatime,nostrictatime", "nosymfollow,symfollow", "nodiratime,diratime"] {
        assert_eq!(parse(list), MountOptions::default(), "{list}");
    }
}

#[test]
fn the_last_option_for_the_timeout_wins() {
    let timeout = |list| parse(list).timeout;
    assert_eq!(["rw", "timeout=5s,hard"].map(timeout), [Some(Duration::MAX); 2]);
    assert_eq!(["hard,timeout=2min", "hard,soft"].map(timeout), [Some(Duration::from_secs(120)), None]);
}

#[test]
fn dirsync_and_sync_override_asyncdirs_in_any_order() {
    let mode = |list: &str| parse(list).async_directories();
    assert_eq!(["", "async", "sync,async", "asyncdirs,defaults"].map(mode), [None; 4]);
    assert_eq!(["asyncdirs", "noasyncdirs,asyncdirs", "sync,asyncdirs,async"].map(mode), [Some(true); 3]);
    assert_eq!(["asyncdirs,noasyncdirs", "dirsync", "sync", "dirsync,async"].map(mode), [Some(false); 4]);
    assert_eq!(["dirsync,asyncdirs", "asyncdirs,dirsync", "sync,asyncdirs"].map(mode), [Some(false); 3]);
}

#[test]
fn generic_and_obsolete_options_change_nothing() {
    for list in [
        "_netdev,nofail,auto,noauto,x-systemd.automount,x-gvfs-hide,X-mount.mkdir,comment=text,,",
        "user,user=name,users,owner,group,nouser,nousers,noowner,nogroup",
        "silent,loud,iversion,noiversion,nomand,nonempty",
        "acl,user_xattr,lazytime,nolazytime,default_permissions",
        "transport=auto,transport=dev,transport=uring",
    ] {
        assert_eq!(parse(list), MountOptions::default(), "{list}");
    }
}

#[test]
fn max_read_takes_a_size() {
    for size in ["65536", "+65536", "64K", "64KiB"] {
        assert_eq!(parse(&format!("max_read={size}")).max_read_bytes, 65536, "{size}");
    }
}

#[test]
fn an_unknown_option_is_named_unless_the_mount_is_sloppy() {
    for option in ["subtype=x", "noacl", "hard=1", "memory", "max_read", "fuse_threads", "transport=tcp", "x"] {
        let error = MountOptions::parse(&format!("ro,{option}"), false).unwrap_err();
        assert!(error.to_string().starts_with(&format!("unknown mount option '{option}'")), "{error}");
        assert_eq!(MountOptions::parse(&format!("{option},ro"), true), Ok(parse("ro")));
    }
}

#[test]
fn a_wrong_value_is_named_and_a_sloppy_mount_skips_only_those_of_fuse() {
    let of_fuse = "max_read=,max_read=many,max_read=4095,max_read=1048577,max_read=-1,readahead=2M,fuse_threads=0,\
        fuse_threads=65";
    let of_session = format!(
        "memory=1M,cache_size=x,read_limit=1,write_limit=x,ops_limit=1K,metrics=7410,retry=2,timeout=0s,timeout=5,\
         zone=,client_key=,client_key={},prefetch=0,flush_jobs=0,connections=65,tenure=x,\
         cache_port=0,cache_port=2-1,cache_port=1-65536,cache_port=1-",
        "k".repeat(201)
    );
    for option in of_fuse.split(',').chain(of_session.split(',')) {
        let error = MountOptions::parse(option, false).unwrap_err();
        assert!(error.to_string().starts_with(&format!("invalid mount option '{option}': ")), "{error}");
    }
    assert_eq!(MountOptions::parse(of_fuse, true), Ok(MountOptions::default()));
    assert!(of_session.split(',').all(|option| MountOptions::parse(option, true).is_err()));
}

#[test]
fn a_remount_changes_flags_and_keeps_suid_and_dev() {
    let repeated = remount("ro,remount,relatime,user_id=0,default_permissions,allow_other,max_read=4096", "rw,nodev");
    let flags = MsFlags::MS_RDONLY | MsFlags::MS_RELATIME | MsFlags::MS_NODEV;
    assert_eq!(repeated, Remount { flags, warnings: Vec::new() });
    assert_eq!(remount("remount,allow_suid", "ro,nosuid,nodev").flags, MsFlags::MS_NODEV);
    assert_eq!(remount("remount,defaults", "rw").flags, MountOptions::default().flags);
}

#[test]
fn a_remount_names_the_options_that_it_cannot_change() {
    let expected = [
        "a remount does not change soft, memory, asyncdirs; to change that, unmount first",
        "a remount does not change rate limits; use 'holdfast client set'",
    ];
    assert_eq!(remount("remount,soft,ro,memory=1G,ops_limit=5,asyncdirs,nofail", "rw").warnings, expected);
}

#[test]
fn a_replacement_adopts_the_listed_flags_and_keeps_its_other_options() {
    for (listed, flags) in [
        (
            "ro,nosuid,noexec,relatime",
            MsFlags::MS_RDONLY | MsFlags::MS_NOSUID | MsFlags::MS_NOEXEC | MsFlags::MS_RELATIME,
        ),
        ("rw,idmapped", MsFlags::MS_STRICTATIME),
    ] {
        let mut options = parse("noatime,sync,memory=64M");
        options.adopt_flags(listed);
        assert_eq!(options, MountOptions { flags, ..parse("sync,memory=64M") });
    }
}

#[test]
fn workers_get_all_options_but_the_holder() {
    let all = OF_FUSE.split(',').chain(OF_SESSION.split(',')).chain(["defaults", "nofail", "unknown"]);
    assert_eq!(Vec::from_iter(all.filter(|option| !is_for_worker(option))), ["holder=h"]);
}

#[test]
fn the_csi_driver_has_its_reserved_options_and_its_parameters() {
    let all = OF_FUSE.split(',').chain(OF_SESSION.split(',')).chain(["remount", "tenure", "unknown"]);
    let reserved = Vec::from_iter(all.filter_map(reserved_by_csi));
    assert_eq!(reserved, ["credential", "client_key", "tenure", "holder", "remount", "tenure"]);
    assert!(csi_parameters().any(|parameter| parameter == ("hard", "soft")));
    assert_eq!(csi_parameters().count(), TABLE.iter().filter(|it| it.csi == Csi::Parameter).count());
}

#[test]
fn the_help_has_two_columns_and_omits_internal_options() {
    let help = help();
    for entry in [
        "  ro, rw             Mount read-only",
        "\n  [no]exec           Allow",
        "\n  credential=FILE    Credential for a secure cluster\n                     [default:",
        ", transport=auto\n                     Ignored",
    ] {
        assert!(help.contains(entry), "{entry}");
    }
    assert!(help.lines().all(|line| line.len() <= 101), "{help}");
    assert!(!help.contains("tenure") && !help.contains("holder="));
}
