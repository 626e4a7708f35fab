//! Files in a temporary directory.

use super::*;

fn names(count: usize) -> impl Iterator<Item = String> {
    (0..count).map(|number| format!("file-{number}"))
}

#[test]
fn many_files_share_few_descriptors_and_unsynced_ones_are_never_closed() {
    let temporary = tempfile::tempdir().unwrap();
    let descriptors = Descriptors::new(10);
    let directory = RealDirectory::with_descriptors(temporary.path(), descriptors.clone());
    let files: Vec<_> = names(200).map(|name| directory.create(&name).unwrap()).collect();
    assert!(descriptors.open_count() <= 10);
    for (file, number) in files.iter().zip(0u8..) {
        file.write_at(0, &[number; 100]).unwrap();
        file.sync_data().unwrap();
    }
    assert!(descriptors.open_count() <= 10, "{} are open", descriptors.open_count());
    files[..30].iter().for_each(|file| file.write_at(0, b"unsynced").unwrap());
    let mut bytes = [0; 100];
    for (file, number) in files.iter().zip(0u8..).skip(30) {
        assert_eq!(file.read_at(0, &mut bytes).unwrap(), 100);
        assert_eq!(bytes, [number; 100]);
    }
    assert!((30..=40).contains(&descriptors.open_count()), "{} are open", descriptors.open_count());
    files[..30].iter().for_each(|file| file.sync_data().unwrap());
    files[30..].iter().for_each(|file| file.read_exact_at(0, &mut bytes).unwrap());
    assert!(descriptors.open_count() <= 10, "{} are open", descriptors.open_count());
    drop(files);
    assert_eq!(descriptors.open_count(), 0);
}

#[test]
fn a_closed_file_whose_name_leads_elsewhere_is_not_taken_for_itself() {
    let temporary = tempfile::tempdir().unwrap();
    let directory = RealDirectory::with_descriptors(temporary.path(), Descriptors::new(1));
    let file = directory.create("a").unwrap();
    directory.create("b").unwrap();
    std::fs::rename(temporary.path().join("b"), temporary.path().join("a")).unwrap();
    let error = file.length_bytes().unwrap_err();
    assert_eq!(error.raw_os_error(), Some(libc::ESTALE));
}

#[test]
fn direct_writes_holes_and_replacements_read_back() {
    let temporary = tempfile::tempdir().unwrap();
    let directory = RealDirectory::new(temporary.path());
    let file = directory.create("a").unwrap();
    let mut memory = vec![7; 4096 * 3];
    let start = memory.as_ptr().align_offset(4096);
    file.write_direct(4096, &memory[start..start + 4096]).unwrap();
    assert_eq!(file.length_bytes().unwrap(), 8192);
    memory.fill(0);
    let page = &mut memory[start..start + 4096];
    file.read_direct(4096, page).unwrap();
    assert_eq!(page, [7; 4096]);
    assert_eq!(file.read_direct(8192, page).unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
    let removed = directory.create("removed").unwrap();
    removed.write_at(0, &[8; 4096]).unwrap();
    directory.remove("removed").unwrap();
    removed.read_direct(0, page).unwrap();
    assert_eq!(page, [8; 4096]);
    assert!(file.next_data(0).unwrap().is_some());
    file.punch(4096, 4096).unwrap();
    let mut bytes = [1; 4096];
    file.read_exact_at(4096, &mut bytes).unwrap();
    assert_eq!(bytes, [0; 4096]);
    assert_eq!(file.read_exact_at(8000, &mut bytes).unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
    let file = directory.create("room").unwrap();
    file.allocate(10_000).unwrap();
    assert!(file.occupied_bytes().unwrap() >= 10_000);
    assert_eq!(file.length_bytes().unwrap(), 10_000);
    directory.replace("small", b"one").unwrap();
    directory.replace("small", b"two").unwrap();
    assert_eq!(directory.read("small").unwrap(), b"two");
    assert_eq!(directory.create("a").err().unwrap().kind(), io::ErrorKind::AlreadyExists);
    assert_eq!(directory.create_empty("a").unwrap().length_bytes().unwrap(), 0);
}

#[test]
fn gathered_pieces_are_written_in_order_whatever_their_alignment() {
    let temporary = tempfile::tempdir().unwrap();
    let directory = RealDirectory::new(temporary.path());
    let (file, mut memory) = (directory.create("a").unwrap(), holdfast_common::Buffer::new(4 * 4096));
    memory.iter_mut().zip((0..251).cycle()).for_each(|(byte, value)| *byte = value);
    for shift in [0, 1] {
        let pieces = [&memory[8192..], &memory[shift..shift + 4096]];
        file.write_gathered(4096, &pieces.map(IoSlice::new)).unwrap();
        assert_eq!(directory.read("a").unwrap()[4096..], pieces.concat());
    }
}
