//! Hosts for a test: each with a network, mounts and system files of its own, on one switch. Their addresses are 10.0.0.1 and so on. What a
//! manual has people type is run on them as it stands.

use crate::cluster::{remove_directory, room_directory};
use crate::command::{Ended, Run, holdfast_binary, tagged_command, wait_or_kill};
use crate::manual;
use crate::processes;
use crate::variables;
use crate::wait::{self, seconds};
use nix::sys::signal::Signal;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::Duration;

/// Longest start of a service: the first one waits for the others.
const SERVICE_LIMIT: Duration = seconds(90);

/// Longest line of shell: it may be a whole manual.
const LINE_LIMIT: Duration = seconds(580);
/// The long forms of scripts run many more rounds.
const LONG_LINE_LIMIT: Duration = seconds(2380);

/// Tag of all processes of hosts.
const PART: &str = "hosts";

/// Makes a host's own system directories: a copy of the machine's that forgets what is written into it, and real directories for data.
/// All hosts of a suite share one copy of the program.
const SYSTEM: &str = "
mkdir -p $ROOT/system $ROOT/var $ROOT/srv
mount -t tmpfs tmpfs $ROOT/system
for part in etc usr; do
    mkdir -p $ROOT/system/$part/upper $ROOT/system/$part/work
    mount -t overlay overlay -o lowerdir=/$part,upperdir=$ROOT/system/$part/upper,workdir=$ROOT/system/$part/work /$part
done
mount --bind $ROOT/var /var/lib
mount --bind $ROOT/srv /srv
mount -t tmpfs tmpfs /mnt
mount -t tmpfs tmpfs /run
mkdir /srv/home
[ -e $SHARED ] || cp $PROGRAM $SHARED
ln $SHARED $ROOT/srv/home/holdfast
cp -r $DEPLOY /srv/home/deploy
ip link set lo up
ip address add 10.0.0.$NUMBER/24 dev eth0
ip link set eth0 up
";

/// A process that keeps namespaces alive, and does nothing else.
struct Holder(Child);

impl Holder {
    fn new() -> Self {
        let mut command = tagged_command("unshare", PART);
        command.args(["--mount", "--net", "--propagation", "private", "sleep", "infinity"]).stdout(Stdio::null());
        let holder = Self(command.spawn().expect("unshare can be started"));
        let name = format!("/proc/{}/comm", holder.0.id());
        let is_ready = || std::fs::read_to_string(&name).is_ok_and(|name| name.trim() == "sleep");
        wait::for_state("there are namespaces", seconds(10), is_ready);
        holder
    }

    /// A program inside.
    fn enter(&self, program: &str) -> Run {
        Run::of_part("nsenter", PART).args(["--mount", "--net", "--target"]).arg(self.0.id().to_string()).arg(program)
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        wait_or_kill(&mut self.0, Duration::ZERO);
    }
}

/// Hosts on one switch.
pub struct Hosts {
    root: PathBuf,
    hosts: Vec<Host>,
    switch: Holder,
    is_open: bool,
}

/// A host.
pub struct Host {
    /// Variables of its service, from the next start on.
    pub environment: Vec<(&'static str, &'static str)>,
    /// Values for the manual's placeholders, such as `NODE`.
    pub placeholders: Vec<(&'static str, String)>,
    number: usize,
    service: Option<Child>,
    holder: Holder,
}

impl Hosts {
    /// Makes so many, which only have the program and the directory `deploy`.
    ///
    /// # Panics
    /// If the kernel forbids it.
    #[must_use]
    pub fn new(count: usize) -> Self {
        let root = room_directory().join("hosts");
        let switch = Holder::new();
        switch.enter("sh").args(["-ec", "ip link add br0 type bridge; ip link set br0 up"]).ok();
        let mut hosts = Self { root, hosts: Vec::new(), switch, is_open: false };
        (0..count).for_each(|_| hosts.add());
        hosts
    }

    /// Makes hosts whose sample configurations are for an open cluster. The manual's commands about credentials are omitted on them.
    #[must_use]
    pub fn open(count: usize) -> Self {
        let mut hosts = Self::new(count);
        hosts.is_open = true;
        for host in &mut hosts.hosts {
            host.ok("sed -i 's/^secure = true/open = true/' deploy/three-hosts/*");
            host.placeholders.push(("TOKEN", String::new()));
        }
        hosts
    }

    fn add(&mut self) {
        let number = self.hosts.len() + 1;
        let (root, holder) = (self.root.join(number.to_string()), Holder::new());
        std::fs::create_dir_all(&root).expect("a directory can be made");
        let cable = format!(
            "ip link add port{number} type veth peer name eth0 netns {}; ip link set port{number} master br0 up",
            holder.0.id()
        );
        self.switch.enter("sh").args(["-ec", &cable]).ok();
        let deploy = crate::paths::repository().join("deploy");
        let setup = holder.enter("sh").args(["-ec", SYSTEM]).env("ROOT", &root).env("NUMBER", number.to_string());
        setup
            .env("PROGRAM", holdfast_binary())
            .env("SHARED", self.root.with_file_name("program"))
            .env("DEPLOY", deploy)
            .ok();
        self.hosts.push(Host { environment: Vec::new(), placeholders: Vec::new(), number, service: None, holder });
    }

    /// A host, by its number from 1.
    pub fn host(&mut self, number: usize) -> &mut Host {
        &mut self.hosts[number - 1]
    }

    /// Cuts a host off from all others, or ends that.
    pub fn set_cut_off(&self, number: usize, is_cut_off: bool) {
        let state = if is_cut_off { "down" } else { "up" };
        self.switch.enter("ip").args(["link", "set", &format!("port{number}"), state]).ok();
    }

    /// Limits the rate at which the switch delivers to a host, behind a queue of 200 ms.
    pub fn limit_rate(&self, number: usize, megabits: usize) {
        let line = format!("tc qdisc replace dev port{number} root tbf rate {megabits}mbit burst 256k latency 200ms");
        self.switch.enter("sh").args(["-ec", &line]).ok();
    }

    /// Bytes that have passed a host's [limit](Self::limit_rate), with the headers of all protocols.
    ///
    /// # Panics
    /// If it has none.
    #[must_use]
    pub fn delivered_bytes(&self, number: usize) -> u64 {
        let shown = self.switch.enter("tc").args(["-s", "-j", "qdisc", "show", "dev", &format!("port{number}")]).end();
        shown.json()[0]["bytes"].as_u64().expect("tc shows the bytes of a queue")
    }

    /// Lets all packets vanish that go from the first host of a pair to the second, and no others.
    pub fn set_cuts(&self, cuts: &[(usize, usize)]) {
        for host in &self.hosts {
            let senders = cuts.iter().filter(|(_, to)| *to == host.number);
            let rules: String = senders.map(|(from, _)| format!("ip saddr 10.0.0.{from} drop; ")).collect();
            host.ok(&format!("echo 'flush ruleset; table ip cuts {{ chain coming {{ type filter hook input priority 0; {rules}}}; }}' | nft -f -"));
        }
    }

    /// Makes so many, and brings up the first four as the manual says: three serve, and one has `photos` mounted.
    #[must_use]
    pub fn brought_up(count: usize) -> Self {
        let mut hosts = Self::new(count);
        hosts.follow(manual::INSTALL_BINARY);
        hosts.follow(manual::THREE_HOSTS);
        hosts
    }

    /// Waits until `status` finds nothing wrong.
    pub fn wait_until_well(&self) {
        self.hosts[0].wait_until_well();
    }

    /// Types the commands of a [section](manual) of the manual, on those of its hosts that exist.
    ///
    /// # Panics
    /// If one fails.
    pub fn follow(&mut self, section: &str) {
        let count = self.hosts.len();
        self.follow_on(section, |number| number <= count);
    }

    /// As [`Self::follow`], on some hosts only.
    ///
    /// # Panics
    /// If a command fails.
    pub fn follow_on(&mut self, section: &str, is_meant: impl Fn(usize) -> bool) {
        for block in manual::blocks(section) {
            for number in block.hosts().filter(|number| is_meant(*number)) {
                let is_open = self.is_open;
                let lines =
                    block.commands().filter(|line| !is_open || !(line.contains("credential") || line.contains(".pem")));
                lines.for_each(|line| self.type_in(number, &line));
            }
        }
    }

    /// Types a command on a host. A join token that it prints becomes `$TOKEN` on all hosts. There is no sshd here, so `scp` is `cp`.
    ///
    /// # Panics
    /// If it fails.
    pub fn type_in(&mut self, number: usize, line: &str) {
        if let Some((from, to)) = line.strip_prefix("scp ").and_then(|rest| rest.split_once(" 10.0.0.")) {
            let (other, path) = to.split_once(':').expect("a host and a path");
            let to =
                self.host(other.parse().expect("a host")).path(&Path::new("/srv/home").join(path).to_string_lossy());
            return drop(self.host(number).ok(&format!("cp {from} {}", to.display())));
        }
        let output = self.host(number).type_in(line);
        if let Some(token) = output.split_whitespace().find_map(|word| word.strip_prefix("HOLDFAST_JOIN_TOKEN=")) {
            self.hosts.iter_mut().for_each(|host| host.placeholders.push(("TOKEN", token.to_owned())));
        }
    }
}

impl Host {
    /// Runs a line of shell, in a directory with the program and `deploy`.
    ///
    /// # Panics
    /// If it cannot be started.
    #[must_use]
    pub fn run(&self, line: &str) -> Ended {
        let line = format!("cd /srv/home; {line}");
        let shell = self.placeholders.iter().fold(self.holder.enter("bash"), |run, (name, value)| run.env(name, value));
        shell.args(["-euo", "pipefail", "-c", &line]).limit(variables::short_or_long(LINE_LIMIT, LONG_LINE_LIMIT)).end()
    }

    /// Runs a line of shell and demands success; its standard output.
    ///
    /// # Panics
    /// If it fails.
    #[track_caller]
    pub fn ok(&self, line: &str) -> String {
        let ended = self.run(line);
        assert!(ended.status.is_some_and(|status| status.success()), "host {}: {}", self.number, ended.describe());
        ended.stdout
    }

    /// Runs a line of shell and demands that it fails with these words.
    ///
    /// # Panics
    /// If it does not.
    #[track_caller]
    pub fn refuses(&self, line: &str, words: &str) {
        let ended = self.run(line);
        let has_failed = ended.status.is_some_and(|status| !status.success());
        assert!(has_failed && ended.stderr.contains(words), "'{words}' is expected: {}", ended.describe());
    }

    fn wait_until_well(&self) {
        crate::health::wait_until_well(|| self.run("holdfast status --json"));
    }

    /// As the manual has it. There is no systemd here: the service is started by the line of its unit.
    fn type_in(&mut self, line: &str) -> String {
        match line {
            "systemctl enable --now holdfast" | "systemctl start holdfast" => self.start(),
            "systemctl disable --now holdfast" | "systemctl stop holdfast" => self.end(Signal::SIGTERM),
            "holdfast status" => self.wait_until_well(),
            line => return self.ok(line),
        }
        String::new()
    }

    /// A path of this host, as others see it.
    #[must_use]
    pub fn path(&self, path: &str) -> PathBuf {
        PathBuf::from(format!("/proc/{}/root{path}", self.holder.0.id()))
    }

    /// Starts the service as systemd does, and waits until it says that it is ready.
    ///
    /// # Panics
    /// If it does not.
    pub fn start(&mut self) {
        let unit = std::fs::read_to_string(self.path("/etc/systemd/system/holdfast.service")).expect("there is a unit");
        let value =
            |key| unit.lines().find_map(|line| line.strip_prefix(key)).expect("it says what to start, and as whom");
        let (line, user, socket) = (value("ExecStart="), value("User="), self.path("/run/notify"));
        let _ = std::fs::remove_file(&socket);
        let told = UnixDatagram::bind(&socket).expect("a socket can be made");
        self.ok("chmod a+w /run/notify");
        let mut command = tagged_command("nsenter", PART);
        command.args(["--mount", "--net", "--target", &self.holder.0.id().to_string()]);
        command
            .args(["setpriv", "--reuid", user, "--regid", user, "--clear-groups", "--no-new-privs"])
            .args(line.split(' '));
        command.env("NOTIFY_SOCKET", "/run/notify").envs(self.environment.iter().copied()).stdout(Stdio::null());
        self.service = Some(command.spawn().expect("nsenter can be started"));
        told.set_read_timeout(Some(SERVICE_LIMIT)).expect("a time limit can be set");
        let mut word = [0; 64];
        let length = told.recv(&mut word).unwrap_or_else(|error| panic!("host {} is not ready: {error}", self.number));
        assert_eq!(&word[..length], b"READY=1");
    }

    /// Kills the service, or asks it to stop.
    ///
    /// # Panics
    /// If it does not end.
    pub fn end(&mut self, signal: Signal) {
        let Some(mut service) = self.service.take() else { return };
        assert!(processes::signal(service.id(), signal));
        let status = wait_or_kill(&mut service, seconds(30));
        let is_clean = status.is_some_and(|status| status.success() || signal == Signal::SIGKILL);
        assert!(is_clean, "host {}'s service does not end well: {status:?}", self.number);
    }
}

impl Drop for Hosts {
    /// Mounts have processes of their own.
    fn drop(&mut self) {
        let (mut left, of_room) =
            (processes::tagged(&format!("{}={PART}", variables::PART)), processes::tagged(&processes::room_tag()));
        // Another room may have hosts, too.
        left.retain(|process| of_room.contains(process));
        processes::kill_all(&left, seconds(10));
        self.hosts.clear();
        remove_directory(&self.root);
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        if let Some(service) = &mut self.service {
            wait_or_kill(service, Duration::ZERO);
        }
    }
}
