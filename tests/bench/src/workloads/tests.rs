use super::*;
use crate::host::WorkDirectory;

#[derive(Default)]
struct Stub {
    forgot_count: usize,
    second: Option<PathBuf>,
}

impl System for Stub {
    fn name(&self) -> &str {
        "stub"
    }

    fn cold_by(&self) -> &'static str {
        "nothing"
    }

    fn forget(&mut self) -> anyhow::Result<()> {
        self.forgot_count += 1;
        anyhow::bail!("not here")
    }

    fn supports(&self, phase: Phase) -> bool {
        phase != Phase::Sharing || self.second.is_some()
    }

    fn second_mount(&mut self) -> anyhow::Result<PathBuf> {
        Ok(self.second.clone().unwrap())
    }

    fn hang_breaker(&self) -> Box<dyn Fn() + Send> {
        Box::new(|| {})
    }
}

fn options(only: &[&str]) -> Options {
    let only = only.iter().map(|name| (*name).to_owned()).collect();
    Options {
        size_mb: 4,
        files: 16,
        find_files: Some(20),
        runtime: 0.01,
        pgbench_runtime: 1,
        only,
        cpu_time: false,
        hang_timeout: 60,
        tar: None,
        programs: true,
        applications: false,
    }
}

#[test]
fn buffers_of_one_length_have_one_content() {
    let buffers: Vec<_> = (0..5).map(|_| Aligned::new(4096)).collect();
    assert!(buffers.iter().all(|buffer| buffer.bytes() == buffers[0].bytes()));
    assert!(buffers.iter().all(|buffer| buffer.bytes().as_ptr().align_offset(4096) == 0));
}

#[test]
fn a_failed_workload_is_reported_and_the_others_run_and_the_directory_is_left_empty() {
    let directory = std::env::temp_dir().join(format!("holdfast-bench-test-{}", std::process::id()));
    fs::create_dir(&directory).unwrap();
    let mut stub = Stub::default();
    let options = options(&["unlink_8p", "seq_read_1m_cold", "rename_1t"]);
    let report = run(&directory, &options, &mut stub).unwrap();
    fs::remove_dir(&directory).unwrap();
    let names: Vec<_> = report.figures.iter().map(|(name, _)| name.as_str()).collect();
    assert_eq!(names, ["seq_read_1m_cold", "unlink_8p", "rename_1t"]);
    assert_eq!((report.failures(), stub.forgot_count), (1, 1));
    assert!(matches!(&report.figures[0].1, Outcome::Failed { error } if error == "not here"));
}

#[test]
fn a_hang_is_broken_and_progress_is_none() {
    let (sender, broken) = mpsc::channel();
    let hangs = HangWatch::start(
        Duration::from_millis(20),
        Box::new(move || {
            let _ = sender.send(());
        }),
    );
    broken.recv_timeout(Duration::from_secs(10)).expect("nothing ended for 20 ms");
    drop(hangs);
    let (sender, broken) = mpsc::channel();
    let hangs = HangWatch::start(
        Duration::from_secs(60),
        Box::new(move || {
            let _ = sender.send(());
        }),
    );
    hangs.progress();
    drop(hangs);
    assert_eq!(broken.recv(), Err(mpsc::RecvError), "the thread ended without breaking anything");
}

#[test]
fn options_survive_being_arguments() {
    #[derive(clap::Parser)]
    struct Outer {
        #[command(flatten)]
        options: Options,
    }
    let mut before = options(&["seq_write_1m", "untar"]);
    (before.tar, before.applications) = (Some("/tmp/x y.tar".into()), true);
    let arguments = std::iter::once("bench".to_owned()).chain(before.arguments());
    let after = <Outer as clap::Parser>::parse_from(arguments).options;
    assert_eq!(format!("{after:?}"), format!("{before:?}"));
}

#[test]
fn an_unknown_figure_is_refused_before_anything_starts() {
    let figures: Vec<_> = names().collect();
    assert!(options(&["seq_wrte"]).check(&figures).unwrap_err().to_string().contains("seq_write_1m"));
    assert!(options(&[]).check(&figures).is_ok());
}

#[test]
fn applications_selects_its_workloads_and_only_narrows_them() {
    let applications = |only| Options { applications: true, programs: false, ..options(only) };
    let chosen =
        |options: Options| Vec::from_iter(WORKLOADS.iter().filter(|it| options.includes(it)).map(|it| it.name));
    assert_eq!(chosen(applications(&[])), APPLICATIONS);
    assert_eq!(chosen(applications(&["uv_install"])), ["uv_install"]);
    let refusal = applications(&["mkdir_1t"]).check(&Vec::from_iter(names())).unwrap_err();
    assert!(refusal.to_string().contains("not part of --applications"));
}

#[test]
fn the_sharing_workloads_run_only_with_a_second_mount_and_leave_nothing_behind() {
    let work = WorkDirectory::temporary("sharing").unwrap();
    let sharing = WORKLOADS.iter().filter(|workload| workload.phase == Phase::Sharing);
    let options = options(&sharing.map(|workload| workload.name).collect::<Vec<_>>());
    assert_eq!(run(work.path(), &options, &mut Stub::default()).unwrap().figures, []);
    let mut twice = Stub { second: Some(work.path().to_owned()), ..Stub::default() };
    let report = run(work.path(), &options, &mut twice).unwrap();
    assert_eq!((report.figures.len(), report.failures()), (options.only.len(), 0), "{report:?}");
    assert_eq!(fs::read_dir(work.path()).unwrap().count(), 0);
}
