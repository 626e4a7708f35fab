use super::*;

const BACKUP: Duty = Duty::new("backup", "backup").tolerating_ms(100);

#[test]
fn failures_are_a_problem_from_the_tolerance_until_the_next_success() {
    let mut log = DutyLog::default();
    log.succeeded(5, BACKUP);
    log.failed(10, BACKUP, "first", "retry");
    log.failed(90, BACKUP, "second", "retry");
    assert_eq!(log.reports(109)[0].problem(), None);
    assert_eq!(log.reports(110)[0].problem().unwrap().error, "second");
    assert_eq!(log.reports(100).remove(0).aged(10), log.reports(110)[0]);
    log.succeeded(120, BACKUP);
    let report = log.reports(130).remove(0);
    assert_eq!((report.success_age_ms, report.failing_ms(), report.failure.unwrap().age_ms), (Some(10), None, 40));
}

#[test]
fn a_duty_that_hangs_fails_at_its_first_deadline() {
    let mut log = DutyLog::default();
    log.expect(0, BACKUP, 1_000, "restart");
    log.expect(900, BACKUP, 1_000, "restart");
    assert_eq!(log.reports(999), []);
    assert_eq!(log.reports(1_100)[0].problem().unwrap().error, "no progress within 1s");
    log.failed(1_200, BACKUP, "timed out", "restart");
    assert_eq!(log.reports(1_200)[0].failing_ms(), Some(200));
    log.idle(BACKUP);
    assert_eq!((log.reports(1_300)[0].failing_ms(), log.reports(1_300)[0].success_age_ms), (None, None));
}

#[test]
fn a_full_log_keeps_its_failures_and_bounds_their_texts() {
    let mut log = DutyLog::default();
    log.failed(0, BACKUP, format!("\x1b{}", "é".repeat(1_000)), "");
    (1..1_000).for_each(|disk| log.succeeded(disk, BACKUP.on_disk(disk)));
    log.failed(1_000, BACKUP.on_volume("late"), "", "");
    let reports = log.reports(2_000);
    assert_eq!((reports.len(), reports[1].volume.as_str()), (REPORTS_MAX, "late"));
    assert_eq!(reports[0].problem().unwrap().error, format!(" {}", "é".repeat(199)));
}

#[test]
fn steps_that_work_do_not_hide_a_pass_that_never_ends() {
    let mut log = DutyLog::default();
    let problem = |log: &DutyLog, now_ms| Some(log.reports(now_ms).remove(0).judged().problem()?.error.clone());
    for (now_ms, limit_ms) in [(0, 1_000), (500, 2_000), (1_500, 1_000)] {
        log.note_pass(now_ms, BACKUP, PassState::Unfinished { limit_ms });
        log.idle(BACKUP);
    }
    assert_eq!(problem(&log, 1_999), None);
    assert_eq!(problem(&log, 2_000).unwrap(), "no pass was completed within 2s");
    log.note_pass(3_000, BACKUP, PassState::Complete);
    assert_eq!((problem(&log, 9_000), log.reports(9_000)[0].success_age_ms), (None, Some(6_000)));
    log.failed(9_000, BACKUP, "refused", "retry");
    log.note_pass(9_500, BACKUP, PassState::Complete);
    assert_eq!(problem(&log, 9_500).unwrap(), "refused");
}

#[test]
fn a_success_may_be_older_than_the_process() {
    let mut log = DutyLog::default();
    log.succeeded_before(10, BACKUP, 5_000);
    assert_eq!(log.reports(20)[0].success_age_ms, Some(5_010));
}

#[test]
fn a_resumed_pass_counts_the_time_before_this_process() {
    let is_problem = |age_ms| {
        let mut log = DutyLog::default();
        log.note_pass(5, BACKUP, PassState::Resumed { age_ms, limit_ms: 60_000 });
        log.reports(1_005).remove(0).judged().problem().is_some()
    };
    assert_eq!([0, 58_999, 59_000].map(is_problem), [false, false, true]);
}
