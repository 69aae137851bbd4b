//! Opens files of which one meta page cannot be read, or is read wrongly, and is fine again later.

use crate::support::*;
use quoin_storage::disk::Disk as _;
use quoin_storage::disk::sim::{Fault, SimDisk};
use quoin_storage::page::{PAGE_SIZE, PageId};
use quoin_storage::tree::{
    Inspector, Scrub, TreeError, TreeId, TreeRead, TreeWrite, Writer, check, read_user_data,
};

/// Gives a hundred keys this value, which also becomes the user data, and makes that durable.
fn write(writer: &mut Writer, value: u8) -> Result<(), TreeError> {
    let mut txn = writer.begin();
    for key in 0..100 {
        txn.insert(TreeId::Key, &[key], &[&[value; 200]], true)?;
    }
    txn.commit(&[value]);
    writer.checkpoint_now().map(drop)
}

/// Returns the value of the last [`write`] that a file has, which must be sound.
fn value(disk: &SimDisk) -> u8 {
    check(disk, NAME).expect("sound");
    let (_writer, shared) = open_at(disk, options()).expect("sound");
    let reader = shared.reader().expect("a slot");
    let snapshot = reader.pin();
    let value = snapshot.user_data()[0];
    for key in 0..100 {
        let found = snapshot.get(TreeId::Key, &[key]).expect("sound");
        assert_eq!(found, Some(&[value; 200][..]));
    }
    value
}

fn generations(disk: &SimDisk) -> [Option<u64>; 2] {
    let metas = Inspector::open(disk, NAME).expect("the file").metas();
    metas.map(|meta| Some(meta?.ok()?.generation))
}

/// Returns a file whose page 0 names the value 2, while page 1 still names the value 1.
fn between_the_meta_pages() -> SimDisk {
    let cut_at = |operation| {
        let disk = SimDisk::new(1);
        let (mut writer, _shared) = open_at(&disk, options()).expect("a new file");
        write(&mut writer, 1).expect("a checkpoint");
        disk.cut_at(disk.operations() + operation);
        write(&mut writer, 2).expect_err("the cut precedes the end");
        disk.kill()
    };
    let mut disks = (1..).map(cut_at);
    let found = disks.find(|disk| generations(disk) == [Some(3), Some(2)]);
    let disk = found.expect("the numbers do not end");
    let file = disk.open_pages(NAME, options().address_space_bytes);
    file.and_then(|file| file.sync()).expect("no fault");
    disk.crash()
}

#[test]
fn a_page_that_was_unreadable_never_wins_over_later_writes_or_names_reused_pages() {
    let file = between_the_meta_pages();
    for (page, errno) in [(0, libc::EIO), (0, libc::ENODATA), (1, libc::ENODATA)] {
        let readable = [1, 2][page];
        for operation in 1.. {
            let disk = file.kill();
            disk.fail_block(NAME, (page * PAGE_SIZE) as u64, errno);
            assert_eq!(read_user_data(&disk, NAME).expect("one page"), [readable]);
            disk.cut_at(operation);
            let opened = open_at(&disk, options());
            let has_opened = opened.is_ok();
            let written = opened.and_then(|(mut writer, shared)| {
                assert_eq!(writer.user_data(), [readable]);
                let [TreeError::Corrupt { page: named, .. }] = shared.repaired() else {
                    panic!("{:?}", shared.repaired());
                };
                assert_eq!(*named, PageId::META[page]);
                write(&mut writer, 3)
            });
            // On these disks the page is readable again.
            for found in [disk.kill(), disk.crash(), disk.crash()] {
                let possible: &[u8] = match (has_opened, &written) {
                    (false, _) => &[readable, 2],
                    (true, Err(_)) => &[readable, 3],
                    (true, Ok(())) => &[3],
                };
                assert!(possible.contains(&value(&found)), "operation {operation}");
            }
            if written.is_ok() {
                break;
            }
        }
    }
}

#[test]
fn a_page_that_was_read_wrongly_does_not_come_back_either() {
    let disk = between_the_meta_pages();
    disk.flip_bit(NAME, 100, 0);
    let (writer, _shared) = open_at(&disk, options()).expect("one page");
    assert_eq!(writer.user_data(), [1]);
    assert_eq!(generations(&disk.crash()), [Some(2); 2]);
}

#[test]
fn a_state_that_was_opened_survives_the_loss_of_either_page() {
    for page in PageId::META {
        let disk = between_the_meta_pages();
        assert_eq!(value(&disk), 2);
        let disk = disk.crash();
        disk.fail_block(NAME, page.offset(), libc::EIO);
        assert_eq!(value(&disk), 2);
    }
}

#[test]
fn a_file_is_refused_unless_its_unreadable_page_can_be_replaced() {
    // The first operations of a start are the syncs of the directory and of the file.
    for (operation, fault) in [(3, Fault::Eio), (3, Fault::NoSpace), (4, Fault::FailedSync)] {
        let disk = between_the_meta_pages();
        disk.fail_block(NAME, 0, libc::EIO);
        disk.fail_at(operation, fault);
        match open_at(&disk, options()).err().expect("it is refused") {
            TreeError::NoSpace => assert_eq!(fault, Fault::NoSpace),
            error => assert!(
                error.to_string().contains("page 0: the disk can neither"),
                "{error}"
            ),
        }
        assert!([1, 2].contains(&value(&disk.crash())));
    }
}

#[test]
fn a_torn_page_need_not_be_replaced_on_a_full_disk() {
    let disk = between_the_meta_pages();
    disk.flip_bit(NAME, PAGE_SIZE as u64 + 100, 0);
    disk.fail_at(3, Fault::NoSpace);
    assert_eq!(value(&disk), 2);
    assert_eq!(generations(&disk), [Some(3), None]);
}

#[test]
fn an_older_state_stays_whole_while_a_full_disk_keeps_its_page() {
    let (file, mut kept) = (between_the_meta_pages(), 0);
    for operation in 1.. {
        let disk = file.kill();
        disk.fail_at(3, Fault::NoSpace);
        let (mut writer, _shared) = open_at(&disk, options()).expect("it opens");
        assert_eq!(writer.safe_user_data(), [1]);
        disk.cut_at(disk.operations() + operation);
        if write(&mut writer, 3).is_ok() {
            break;
        }
        let found = disk.kill();
        if generations(&found) == [Some(3), Some(2)] {
            found.fail_block(NAME, 0, libc::EIO);
            assert_eq!(value(&found), 1);
            kept += 1;
        }
    }
    assert!(kept > 2, "{kept}");
}

#[test]
fn two_unreadable_pages_are_damage() {
    let disk = between_the_meta_pages();
    for page in PageId::META {
        disk.fail_block(NAME, page.offset(), libc::ENODATA);
    }
    let error = open_at(&disk, options()).err().expect("it is refused");
    assert!(matches!(error, TreeError::Corrupt { .. }), "{error}");
    assert_eq!(value(&disk.kill()), 2);
}

#[test]
fn the_scrub_takes_each_error_of_a_bad_sector_for_damage() {
    for errno in [libc::EIO, libc::ENODATA, libc::EILSEQ] {
        let disk = between_the_meta_pages();
        let [meta, _] = Inspector::open(&disk, NAME).expect("the file").metas();
        let root = meta.expect("inside").expect("valid").roots[0].page;
        let (_writer, shared) = open_at(&disk, options()).expect("sound");
        disk.fail_block(NAME, root.expect("keys").id.offset(), errno);
        let report = Scrub::default().step(&shared.reader().expect("a slot").pin(), 100);
        assert!(
            matches!(report.damage[..], [TreeError::Corrupt { .. }]),
            "{report:?}"
        );
    }
}

/// A repair would replace the file of a newer release by a copy, or by nothing if all members go back.
#[test]
fn a_newer_format_is_no_damage_and_leaves_the_file_unchanged() {
    let disk = SimDisk::new(1);
    let (mut writer, _shared) = open_at(&disk, options()).expect("a new file");
    write(&mut writer, 1).expect("a checkpoint");
    let mut bytes = disk.bytes(NAME).expect("the file");
    bytes[8] = 99;
    let crc = crc32fast::hash(&bytes[..PAGE_SIZE - 4]);
    bytes[PAGE_SIZE - 4..PAGE_SIZE].copy_from_slice(&crc.to_le_bytes());
    let newer = SimDisk::new(2);
    newer.set_bytes(NAME, bytes.clone());

    let refusal = open_at(&newer, options()).err();
    assert!(
        matches!(refusal, Some(TreeError::UnknownFormat(99))),
        "{refusal:?}"
    );
    assert!(newer.bytes(NAME) == Some(bytes));
}
