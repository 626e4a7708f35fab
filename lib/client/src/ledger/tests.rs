use super::*;
use holdfast_common::Random;

const IDENTITY: Identity = [11, 12, 13, 14];

fn read(ledger: &Ledger) -> Result<Records, String> {
    ledger.clone().open(IDENTITY).map(|(_, records)| records).map_err(|error| error.to_string())
}

#[test]
fn a_crash_after_any_store_leaves_the_old_record_or_the_new_one() {
    let (ledger, mut random, mut model) = (Ledger::in_memory(16), Random::new(1), Records::new());
    let mut writer = ledger.clone().create(IDENTITY).unwrap();
    for _ in 0..2000 {
        let (id, before) = (random.below(8), model.clone());
        let key = if random.chance(50) { Key::Handle(id) } else { Key::Inode(InodeId(id)) };
        let flags = Flags::from_bits_truncate(u32::try_from(random.bits() >> 32).unwrap());
        let record = random.chance(60).then_some(Record { flags, number: id + 100, label: id + 200 });
        model.remove(&key);
        model.extend(record.map(|record| (key, record)));
        writer.slots.set(key, record, |at, word| {
            ledger.store(at, word);
            assert!([&before, &model].contains(&&read(&ledger).unwrap()));
        });
        assert_eq!(read(&ledger).unwrap(), model);
        if random.chance(10) {
            writer = ledger.clone().open(IDENTITY).unwrap().0;
        }
    }
}

#[test]
fn another_mapping_of_the_file_has_the_words_of_format_1() {
    let file = tempfile::tempfile().unwrap();
    let mut writer = Ledger::map(&file).unwrap().create(IDENTITY).unwrap();
    writer.set(Key::Handle(7), Some(Record { flags: Flags::WRITE | Flags::LOCKED, number: 8, label: 9 }));
    drop(writer);
    assert_eq!(Ledger::map(&file).unwrap().load(0), [0x1_474c_4648, 1, 11, 12, 13, 14, 0, 0, 0x1203, 7, 8, 9]);
}

#[test]
fn a_ledger_that_once_missed_a_record_is_refused() {
    let ledger = Ledger::in_memory(2);
    let mut writer = ledger.clone().create(IDENTITY).unwrap();
    (0..4).for_each(|handle| writer.set(Key::Handle(handle), Some(Record::default())));
    (0..2).for_each(|handle| writer.set(Key::Handle(handle), None));
    assert!(read(&ledger).unwrap_err().contains("overflowed"));
}

#[test]
fn a_foreign_or_damaged_ledger_is_refused() {
    for (at, word, message) in [
        (MAGIC_AT, MAGIC + (1 << 32), "format"),
        (IDENTITY_AT + 3, 15, "another volume"),
        (USED_AT, u64::MAX, "overflowed"),
        (start_of(0), 9, "damaged"),
        (start_of(0), 3 | 1 << 39, "damaged"),
        (start_of(0) + 1, 1, "damaged"),
    ] {
        let ledger = Ledger::in_memory(2);
        let mut writer = ledger.clone().create(IDENTITY).unwrap();
        (0..2).for_each(|handle| writer.set(Key::Handle(handle), Some(Record::default())));
        ledger.store(at, word);
        assert!(read(&ledger).unwrap_err().contains(message), "word {at}");
        assert!(ledger.create(IDENTITY).is_err());
    }
}
