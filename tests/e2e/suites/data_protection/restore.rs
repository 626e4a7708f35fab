//! Volume managers that are removed, or restored from a backup, from a survivor, or by copying their directories back.

use holdfast_tests::hosts::Hosts;
use holdfast_tests::variables::short_or_long;
use holdfast_tests::{Claim, Room, claims, manual, suite_folder};
use nix::sys::signal::Signal;

const CLAIMS: &[Claim] = &claims![
    300 => a_directory_that_is_copied_back_recovers_later_changes,
    120 => a_removed_member_loses_its_credential_and_the_ca_key,
    400 => a_secure_cluster_continues_from_a_survivor_and_then_from_a_backup,
];
/// The short form also restores from a backup.
const LONG_CLAIMS: &[Claim] = &claims![
    200 => a_member_from_another_backup_is_named,
];

pub(crate) fn claims() -> Vec<Claim> {
    [CLAIMS, short_or_long(&[], LONG_CLAIMS)].concat()
}

/// Runs commands on host 1, with the functions of `restore/common.sh`.
fn run(hosts: &mut Hosts, commands: &str) -> String {
    let folder = suite_folder!().display().to_string();
    hosts.host(1).ok(&format!("SUITE='{folder}'; . \"$SUITE/../../prelude.sh\"; . \"$SUITE/common.sh\"\n{commands}"))
}

fn a_directory_that_is_copied_back_recovers_later_changes(_: &mut Room) {
    run(&mut Hosts::new(1), r#". "$SUITE/copied.sh""#);
}

fn a_member_from_another_backup_is_named(_: &mut Room) {
    run(&mut Hosts::new(1), r#". "$SUITE/members.sh""#);
}

fn a_removed_member_loses_its_credential_and_the_ca_key(_: &mut Room) {
    run(&mut Hosts::new(1), r#". "$SUITE/removed.sh""#);
}

fn a_secure_cluster_continues_from_a_survivor_and_then_from_a_backup(_: &mut Room) {
    let hosts = &mut Hosts::brought_up(4);
    hosts.host(4).ok("echo first > /mnt/photos/file; sync /mnt/photos/file");
    hosts.follow(manual::VOLMGR_BACKUP);
    run(
        hosts,
        r#"refused 'still have a quorum' holdfast volmgr restore /var/lib/holdfast/cluster.backup --dir spare --yes
        refused 'stop the volume manager first' holdfast volmgr recover --yes
        refused 'may not administer' holdfast volmgr backup copy --credential web.pem
        cp /var/lib/holdfast/volmgr/admin.pem /etc/holdfast/
        sed -i '/^\[volmgr\]/a backup_dir = "/var/lib/holdfast/backups"' /etc/holdfast/holdfast.toml"#,
    );

    (2..=3).for_each(|number| hosts.host(number).end(Signal::SIGKILL));
    hosts.follow(manual::VOLMGR_SURVIVOR);
    // Together, the former members would have a quorum.
    (2..=3).for_each(|number| hosts.host(number).start());
    run(
        hosts,
        "for host in 2 3; do await refused 'Connection refused' holdfast volmgr list --volmgr 10.0.0.$host; done
        await query 'length == 1' volmgr list
        await compgen -G '/var/lib/holdfast/backups/*.backup'",
    );
    hosts.follow(manual::VOLMGR_NEW_MEMBERS);
    run(hosts, "for name in kept dropped; do holdfast volume create $name --code 2+1; done");

    // The backup is older than the recovery, and than the present members.
    for number in 1..=3 {
        hosts.host(number).end(Signal::SIGKILL);
    }
    hosts.host(1).ok("rm -r /var/lib/holdfast/volmgr");
    hosts.follow(manual::VOLMGR_RESTORE);
    (2..=3).for_each(|number| hosts.host(number).start());
    for (placeholder, name) in [("ID1", "kept"), ("ID2", "dropped")] {
        let id = run(hosts, &format!("await unknown {name}"));
        hosts.host(1).placeholders.push((placeholder, id.trim().to_owned()));
    }
    hosts.follow(manual::ADOPT_VOLUME);
    run(hosts, r#"holdfast volmgr add "$(problem missing_volmgrs '1 of 3 .*volmgr add \K\d+')""#);
    hosts.wait_until_well();
    run(hosts, r#"await query '[.[].name] == ["photos", "kept"]' volume list"#);
    hosts.host(4).ok("umount /mnt/photos; mount /mnt/photos; grep first /mnt/photos/file");
}
