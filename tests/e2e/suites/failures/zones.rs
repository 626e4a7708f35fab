//! Volumes over availability zones. Each zone is a host with a volume manager, a metanode and a datanode; the first one also mounts.

use holdfast_tests::hosts::{Host, Hosts};
use holdfast_tests::manual;
use holdfast_tests::variables::short_or_long;
use holdfast_tests::wait::{self, seconds};
use holdfast_tests::{Claim, Room, claims, variables};

const MIB: u64 = 1 << 20;
/// Length of the file `data`.
const DATA_BYTES: u64 = 24 * MIB;
/// Metrics ports.
const SERVER: u16 = 7409;
const MOUNT: u16 = 7410;

const SERVE: &str = r#"
cp holdfast /usr/bin/holdfast
mkdir -p /etc/holdfast
{
    printf 'open = true\nvolmgrs = "10.0.0.1,10.0.0.2,10.0.0.3"\nmetrics = "%s:7409"\n' $ip
    printf '[volmgr]\ndir = "/srv/volmgr"\nlisten = "%s:7400"\n' $ip
    printf '[metanode]\ndir = "/srv/metanode"\nlisten = "%s:7401"\n' $ip
    if [ $disks != 0 ]; then
        mkdir $(seq -f /srv/disk%g $disks)
        printf '[[datanode]]\ndir = "/srv/datanode"\nlisten = "%s:7402"\ndisks = [%s]\n' $ip $(seq -s, -f '"/srv/disk%g"' $disks)
    fi
} > /etc/holdfast/holdfast.toml
holdfast format $join
holdfast serve > serve.out 2> serve.log &
until [ "$(grep -sc "ready at" serve.out)" = $((disks ? 3 : 2)) ]; do kill -0 $!; sleep 0.1; done
for node in $(holdfast node list --json | jq ".[] | select(.address | startswith(\"$ip:\")) | .id"); do
    holdfast node label $node --zone $zone
done
"#;

const CLAIMS: &[Claim] = &claims![
    300 => one_of_three_zones_is_cut_off_and_full_redundancy_returns,
    300 => with_two_zones_reads_and_a_rebuild_stay_in_their_zone,
    300 => writes_during_the_outage_of_one_of_two_zones_get_their_parity_afterwards,
];
/// Variants of the outage of a zone. The widest codes need 47 disks.
const LONG_CLAIMS: &[Claim] = &claims![
    300 => one_zone_goes_on_when_the_link_between_two_is_cut,
    300 => the_widest_codes_are_read_back_without_a_zone,
];

pub(crate) fn claims() -> Vec<Claim> {
    [CLAIMS, short_or_long(&[], LONG_CLAIMS)].concat()
}

struct Zones(Hosts);

impl Zones {
    /// East, west and north, with these numbers of disks.
    fn new(disks: [usize; 3]) -> Self {
        let mut hosts = Hosts::new(3);
        for ((number, zone), disks) in (1..).zip(["east", "west", "north"]).zip(disks) {
            let join = if number == 1 { "" } else { "--join" };
            hosts.host(number).ok(&format!("ip=10.0.0.{number} zone={zone} disks={disks} join={join}\n{SERVE}"));
        }
        hosts.host(1).ok(&format!("holdfast volmgr add; mkdir m; head -c {DATA_BYTES} /dev/urandom > data"));
        Self(hosts)
    }

    /// Two zones and a third site, with `data` stored as `m/before`.
    fn two(disks: usize) -> Self {
        let mut zones = Self::new([disks, disks, 0]);
        zones.east().ok("holdfast volume create photos --code 6+12 --zones 2");
        zones.mount("photos", "rw");
        zones.write("before");
        zones
    }

    fn east(&mut self) -> &mut Host {
        self.0.host(1)
    }

    /// Mounts at `m`, with empty caches and counters.
    fn mount(&mut self, volume: &str, options: &str) {
        self.east().ok("if mountpoint -q m; then holdfast umount m; fi");
        self.east().ok(&format!(
            "holdfast mount 10.0.0.1/{volume} m -o retry=60s,noinline,metrics=10.0.0.1:{MOUNT},{options}"
        ));
    }

    /// Stores `data`, and a file that makes a short stripe.
    fn write(&mut self, name: &str) {
        self.east().ok(&format!(
            "dd if=data of=m/{name} bs=1M conv=fsync; dd if=data of=m/{name}.short bs=99K count=1 conv=fsync"
        ));
    }

    fn verify(&mut self, name: &str) {
        self.east().ok(&format!("cmp data m/{name}; cmp -n 99K data m/{name}.short"));
    }

    /// The JSON of a command through a jq filter; empty if it fails.
    fn query(&mut self, command: &str, filter: &str) -> String {
        self.east().run(&format!("holdfast {command} --json | jq -rc '{filter}'")).stdout.trim().to_owned()
    }

    #[track_caller]
    fn wait_for(&mut self, command: &str, filter: &str, expected: &str) {
        let reached = wait::until(seconds(120), || (self.query(command, filter) == expected).then_some(()));
        assert!(reached.is_some(), "{command} gives {} instead of {expected}", self.query(command, filter));
    }

    /// Waits until all long chunks of a file have this code.
    #[track_caller]
    fn wait_for_code(&mut self, name: &str, code: &str) {
        let codes = r#"[.[0].chunks[] | select(.length_bytes > 2e6) | "\(.data_shards)+\(.parity_shards)"] | unique[]"#;
        self.wait_for(&format!("info m/{name}"), codes, code);
    }

    fn transferred_bytes(&mut self, port: u16, layer: &str, operation: &str) -> u64 {
        let name = format!("holdfast_transferred_bytes_total{{layer=\"{layer}\",operation=\"{operation}\"}} ");
        let metrics = self.east().ok(&format!("curl -fsS --noproxy '*' http://10.0.0.1:{port}/metrics"));
        metrics.lines().find_map(|line| line.strip_prefix(&name)?.parse().ok()).unwrap_or(0)
    }

    /// All traffic between the east and the other zones, as the kernel counts it.
    fn link_bytes(&mut self) -> u64 {
        self.east().ok("ip -s -j link show eth0 | jq '.[0].stats64 | .rx.bytes + .tx.bytes'").trim().parse().unwrap()
    }
}

fn one_of_three_zones_is_cut_off_and_full_redundancy_returns(_: &mut Room) {
    let mut zones = Zones::new([4; 3]);
    zones.east().placeholders.push(("NODE", "1".into()));
    zones.0.follow(manual::THREE_ZONES);
    // The disks of a host share one device.
    assert_eq!(zones.query("volume show photos", ".survives | [.zones, .disks, .data.disks]"), "[1,1,1]");
    zones.mount("photos", "rw");
    zones.write("before");
    zones.mount("photos", "rw");

    zones.0.set_cut_off(3, true);
    zones.verify("before");
    zones.write("during");
    zones.wait_for_code("during", "2+6");

    zones.0.set_cut_off(3, false);
    // These chunks have full parity already. Repacking widens them to save space, after its interval of a minute.
    if std::env::var_os(variables::WHOLE).is_some() {
        zones.wait_for_code("during", "6+6");
    }
    // An idle mount would report the disks that it could not reach for another 30 s.
    zones.mount("photos", "rw");
    zones.0.wait_until_well();
    zones.east().ok("holdfast fsck photos --verify-data");
    zones.mount("photos", "rw");
    zones.write("after");
    zones.wait_for_code("after", "6+6");
    zones.0.set_cut_off(2, true);
    zones.verify("before");
    zones.verify("during");
}

fn with_two_zones_reads_and_a_rebuild_stay_in_their_zone(_: &mut Room) {
    let mut zones = Zones::two(10);
    let [own, any, other] = ["rw", "zone=none", "zone=west"].map(|options| {
        zones.mount("photos", options);
        let before = zones.link_bytes();
        zones.verify("before");
        let [read, foreign] = ["read", "read_cross_zone"].map(|name| zones.transferred_bytes(MOUNT, "shards", name));
        let crossed = zones.link_bytes() - before;
        eprintln!("{options}: {read} bytes read, {foreign} from another zone, {crossed} on the link");
        // Hedged reads may leave the zone, within their budget.
        assert!(read < 2 * DATA_BYTES && foreign < DATA_BYTES / 6);
        crossed
    });
    assert!(own < DATA_BYTES / 5 && any > DATA_BYTES / 3 && other > DATA_BYTES * 4 / 5);

    // The east registered first, so its disks have the numbers of their directories.
    let lost = zones.query("info m/before", "[.[0].chunks[].shards[].disk] | min");
    let before = zones.link_bytes();
    zones.east().ok(&format!("rm -r /srv/disk{lost}; until holdfast disk remove {lost}; do sleep 0.5; done"));
    zones.wait_for("info m/before", &format!("all(.[0].chunks[].shards[]; . != null and .disk != {lost})"), "true");
    zones.east().ok("holdfast fsck photos --verify-data");
    let [read, foreign] =
        ["rebuild", "rebuild_cross_zone"].map(|name| zones.transferred_bytes(SERVER, "datanode", name));
    let crossed = zones.link_bytes() - before;
    eprintln!("rebuild of disk {lost}: {read} bytes read, {crossed} on the link");
    assert!(read > 0 && foreign == 0 && crossed < read / 12);
}

fn writes_during_the_outage_of_one_of_two_zones_get_their_parity_afterwards(_: &mut Room) {
    let mut zones = Zones::two(9);
    zones.0.set_cut_off(2, true);
    zones.write("during");
    zones.wait_for_code("during", "6+3");
    zones.wait_for("volume show photos", ".survives.data | [.zones, .disks]", "[0,0]");
    zones.wait_for("status", r#"any(.problems[]; .kind == "exposed_data")"#, "true");
    zones.mount("photos", "rw");
    zones.verify("before");
    zones.verify("during");

    zones.0.set_cut_off(2, false);
    zones.wait_for("info m/during m/during.short", "[.[].chunks[].parity_shards] | unique", "[12]");
    zones.wait_for("volume show photos", ".survives.data | [.zones, .disks]", "[1,1]");
    zones.0.wait_until_well();

    let data = zones.east().path("/srv/home/data");
    zones.0.host(2).ok("mkdir m; holdfast mount 10.0.0.2/photos m");
    zones.0.set_cut_off(1, true);
    zones.0.host(2).ok(&format!("cmp {0} m/during; cmp -n 99K {0} m/during.short", data.display()));
}

/// The west writes first. Both zones still reach the third site, and through it the leader.
fn one_zone_goes_on_when_the_link_between_two_is_cut(_: &mut Room) {
    let mut zones = Zones::two(9);
    let data = zones.east().path("/srv/home/data").display().to_string();
    zones.0.host(2).ok("mkdir m; holdfast mount 10.0.0.1,10.0.0.2,10.0.0.3/photos m");
    zones.0.set_cuts(&[(1, 2), (2, 1)]);
    zones.0.host(2).ok(&format!("dd if={data} of=m/west bs=1M conv=fsync; cmp {data} m/before"));
    zones.east().ok("(dd if=data of=m/east bs=1M count=1 conv=fsync; echo $? > synced) > /dev/null 2>&1 &");
    let puts = |zones: &mut Zones| zones.transferred_bytes(MOUNT, "shards", "put");
    let before = puts(&mut zones);
    // Each attempt stores 1.5 MiB in the east. By the third, one with reduced parity has been refused.
    wait::for_state("the east writes again", seconds(50), || puts(&mut zones) > before + 4 * MIB);
    zones.east().ok("test ! -e synced");
    zones.0.host(2).ok(&format!("dd if={data} of=m/west-again bs=1M count=1 conv=fsync"));

    zones.0.set_cuts(&[]);
    zones.east().ok("until [ -s synced ]; do sleep 0.1; done; grep -x 0 synced; cmp data m/west");
    zones.0.host(2).ok(&format!("cmp -n 1M {data} m/east"));
    zones.wait_for("volume show photos", ".survives.data | [.zones, .disks]", "[1,1]");
}

fn the_widest_codes_are_read_back_without_a_zone(_: &mut Room) {
    let mut zones = Zones::new([19, 19, 9]);
    let volumes = [("three", "15+12", 3), ("two", "16+22", 2)];
    for (volume, code, count) in volumes {
        zones.east().ok(&format!("holdfast volume create {volume} --code {code} --zones {count}"));
        zones.mount(volume, "rw");
        zones.write("file");
        zones.wait_for_code("file", code);
        zones.east().ok(&format!("holdfast fsck {volume} --verify-data"));
    }
    zones.0.set_cut_off(2, true);
    for (volume, ..) in volumes {
        zones.mount(volume, "rw");
        zones.verify("file");
    }
}
