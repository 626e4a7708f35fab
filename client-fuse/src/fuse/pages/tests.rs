use super::*;

const FILE: NodeId = NodeId(7);
const PAGE: u64 = 4096;
const HANDLE: Handle = Handle(1);

fn opened(access: Access, size_bytes: u64) -> Pages {
    let mut pages = Pages::new(PAGE);
    pages.open(FILE, HANDLE, access, size_bytes, true);
    pages
}

fn read_to_end(pages: &mut Pages, size_bytes: u64) {
    let read = pages.begin_read(FILE, size_bytes.next_multiple_of(PAGE));
    assert!(pages.admit_short_read(FILE, read, size_bytes));
    pages.end_read(FILE, read);
}

/// The range that is dropped after a direct write.
fn write(pages: &mut Pages, range: Range<u64>) -> Option<Range<u64>> {
    let dropping = pages.begin_dropping_written(FILE, range)?;
    pages.end_dropping(FILE, &dropping);
    Some(dropping.range)
}

#[test]
fn an_append_drops_the_last_page_only_if_it_may_be_cached() {
    let mut pages = opened(Access::Direct, 5000);
    assert_eq!(write(&mut pages, 5000..u64::MAX), Some(PAGE..u64::MAX));
    pages.release(FILE, HANDLE);
    pages.open(FILE, HANDLE, Access::Direct, 5010, true);
    assert_eq!(write(&mut pages, 5010..u64::MAX), None);
    assert!(pages.admit_size(FILE, 5020));
    read_to_end(&mut pages, 5020);
    assert_eq!(write(&mut pages, 5020..u64::MAX), Some(PAGE..u64::MAX));
}

#[test]
fn a_size_beyond_a_tail_is_admitted_after_a_drop_that_began_after_the_read() {
    let mut pages = opened(Access::Cached, 10);
    assert_eq!([5, 10, 11].map(|size_bytes| pages.admit_size(FILE, size_bytes)), [true, true, false]);
    let dropping = pages.begin_dropping(0..u64::MAX);
    read_to_end(&mut pages, 20);
    assert!(!pages.admit_size(FILE, 20));
    pages.end_dropping(FILE, &dropping);
    assert_eq!([20, 21].map(|size_bytes| pages.admit_size(FILE, size_bytes)), [true, false]);
    assert_eq!(write(&mut pages, 20..u64::MAX), Some(0..u64::MAX), "the read came during the drop");
    assert!(pages.admit_size(FILE, 21));
}

#[test]
fn a_short_read_starts_over_if_a_larger_size_overtook_it() {
    let mut pages = opened(Access::Cached, 0);
    let read = pages.begin_read(FILE, PAGE);
    assert!(pages.admit_size(FILE, 20) && pages.admit_size(FILE, 10));
    assert!(!pages.admit_short_read(FILE, read, 10));
    assert!(pages.admit_short_read(FILE, read, 10), "the file was truncated again");
}

#[test]
fn a_cached_write_moves_the_tail_along() {
    let mut pages = opened(Access::Cached, 10);
    pages.grow(FILE, 20);
    assert_eq!([20, 21].map(|size_bytes| pages.admit_size(FILE, size_bytes)), [true, false]);
    pages.grow(FILE, PAGE);
    assert!(pages.admit_size(FILE, PAGE + 1));
}

#[test]
fn overwrites_drop_their_own_pages_and_in_the_end_all_that_nobody_uses() {
    for (access, notified_count) in [(Access::Direct, PARTIAL_DROPS_MAX as usize), (Access::Cached, 200)] {
        let mut pages = opened(access, 10 * PAGE);
        let dropped: Vec<_> = (0..200).filter_map(|_| write(&mut pages, PAGE + 1..2 * PAGE + 1)).collect();
        assert_eq!((&dropped[0], dropped.len()), (&(PAGE..3 * PAGE), notified_count));
    }
}

#[test]
fn only_a_file_that_can_be_mapped_for_writing_is_written_back() {
    let writes_back = |access| opened(access, PAGE).begin_write_back(FILE, 0..1).is_some();
    assert_eq!([Access::Direct, Access::Cached, Access::Mappable].map(writes_back), [false, false, true]);
}

#[test]
fn an_entry_outlives_a_late_forget_and_ends_with_the_next() {
    let mut pages = opened(Access::Direct, 10);
    pages.forget(FILE);
    assert!(write(&mut pages, 0..1).is_some());
    pages.release(FILE, HANDLE);
    pages.forget(FILE);
    assert!(pages.files.is_empty());
}

#[test]
fn an_append_through_the_cache_shows_in_whole_pages_and_in_those_that_were_read() {
    let mut pages = opened(Access::Mappable, 0);
    let mut append = |range| {
        let Append { shown, is_unfinished } = pages.note_append(FILE, range);
        (shown, is_unfinished)
    };
    assert_eq!([0..100, 100..PAGE].map(&mut append), [(None, false), (None, true)]);
    assert_eq!(append(PAGE..2 * PAGE + 1), (Some(PAGE..2 * PAGE), false));
    assert_eq!(append(2 * PAGE + 1..2 * PAGE + 2), (None, false));
    read_to_end(&mut pages, 2 * PAGE + 2);
    assert_eq!(pages.note_append(FILE, 2 * PAGE + 2..2 * PAGE + 3).shown, Some(2 * PAGE..u64::MAX));
}
