//! Members of a cache group that meet strangers and wrong data. The suite `cache_groups` has the stories of whole groups.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use holdfast_cache::{Store, Writer, format};
use holdfast_proto::method::PEER_READ;
use holdfast_proto::peer::PeerRequest;
use holdfast_security::{Credential, Keyring};
use holdfast_tests::wait::{self, seconds};
use holdfast_tests::{Room, tree};
use holdfast_transport::{Client, ClientLimits, Identity};

use super::{ISOLATE, Mount, RESTORE, filled};

pub(super) fn a_member_answers_only_the_members_of_its_group(room: &mut Room) {
    let site = filled(room, "guarded", "", "true");
    site.ok(
        "for name in home peer unmounted; do holdfast credential create $name --volume guarded --cache-groups; done
        holdfast credential create squashed --volume guarded --root-squash --cache-groups
        holdfast credential create stranger --volume demo --cache-groups
        holdfast credential create plain --volume guarded",
    );
    let join =
        |name| Mount::new(&site, "guarded", name, &format!("credential={name}.pem,cache_dir={name}.ssd,cache_group=a"));
    let _members = ["home", "peer", "squashed"].map(join);
    let home = r#".[] | select(.credential == "home") | .cache_group"#;
    site.wait_for("client list guarded", &format!("{home}.members == 2"));
    let address = site.query("client list guarded", &format!("{home}.address")).trim_matches('"').parse().unwrap();
    let shown: serde_json::Value = serde_json::from_str(&site.ok("holdfast status --json || true")).unwrap();
    let credential = |name: &str| Credential::read(&site.path().join(format!("{name}.pem"))).unwrap();
    let volume = credential("home").claims().client().unwrap().volume;
    let identity = Identity { cluster: shown["cluster"].as_str().unwrap().parse().unwrap() };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let ask = |keyring: Keyring, server: &str| {
        let (to, request) =
            ((address, Some(credential(server).claims().id)), PeerRequest { volume, ..Default::default() });
        runtime.block_on(async {
            let client = Client::with_keyring(identity, keyring, ClientLimits::default());
            client.call_holder(to, PEER_READ, &request, Vec::new(), seconds(60)).await
        })
    };
    let is_denied = |name: &str| ask(credential(name).into(), "home").is_err_and(|error| error.denial().is_some());

    wait::for_state("a member is answered", seconds(60), || ask(credential("peer").into(), "home").is_ok());
    for name in ["unmounted", "squashed", "stranger", "plain"] {
        wait::for_state(name, seconds(60), || {
            assert!(ask(credential(name).into(), "home").is_err(), "{name} was answered");
            is_denied(name)
        });
    }
    assert!(ask(Keyring::default(), "home").is_err(), "plaintext was answered");
    assert!(ask(credential("peer").into(), "peer").is_err(), "the server has another credential than the expected one");
    site.ok("holdfast credential revoke peer");
    site.wait_for("client list guarded", &format!("{home}.members == 1"));
    wait::for_state("the revoked member is refused", seconds(60), || is_denied("peer"));
}

/// Makes a cache with the same pages as another and with valid checksums, but with other data.
fn forge(genuine: &Path, forged: &Path) {
    let mut writer = Writer::new(Arc::new(Store::new(forged.to_owned(), 0)));
    writer.maintain().unwrap();
    for entry in tree::files_below(genuine).iter().flat_map(|path| format::entries(File::open(path).unwrap())) {
        writer.write(&entry.pages, &vec![7; entry.pages.length_bytes()]).unwrap();
    }
}

pub(super) fn the_wrong_data_of_a_member_is_noticed(room: &mut Room) {
    let site = filled(room, "forged", "", "head -c 4M /dev/urandom > file");
    site.ok(ISOLATE);
    let _first = Mount::new(&site, "forged", "first", "cache_dir=ssd/genuine");
    site.ok("holdfast warmup first; holdfast umount first");
    forge(&site.path().join("ssd/genuine"), &site.path().join("ssd/forged"));
    // It is so large that it is the home of everything.
    let _liar = Mount::new(&site, "forged", "liar", "cache_dir=ssd/forged,cache_size=100T,cache_group=a");
    site.fails("cmp liar/file data/file >&2", "differ");
    // On a busy host, it may be avoided as silent first.
    let mut points = (0..).map(|number| format!("reader{number}"));
    wait::for_state("the member is avoided for its data", seconds(120), || {
        let point = points.next().unwrap();
        let reader =
            Mount::new(&site, "forged", &point, &format!("cache_dir=ssd/{point},cache_size=64M,cache_group=a"));
        site.ok(&format!("cmp {point}/file data/file; holdfast umount {point}"));
        reader.process.output().contains("failure=Wrong")
    });
    site.ok(RESTORE);
}
