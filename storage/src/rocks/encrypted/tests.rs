//! Tests of RocksDB's encrypted files.

use proptest::prelude::*;

use super::*;

fn encryption() -> Encryption {
    Encryption::new(DataKey::derive("test", b"secret"), false)
}

fn write(path: &Path, pieces: &[Vec<u8>]) {
    let writer = Writer::create(path, &encryption()).unwrap();
    for piece in pieces {
        writer.append(piece).unwrap();
        writer.finish().unwrap();
    }
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    let reader = Reader::open(path, &encryption())?;
    let mut content = vec![0; usize::try_from(reader.size()?).unwrap()];
    assert_eq!(reader.read_at(&mut content, 0)?, content.len());
    Ok(content)
}

proptest! {
    #[test]
    fn any_range_is_read_as_it_was_written(
        sizes in proptest::collection::vec(prop_oneof![1..9000_usize, Just(4096)], 0..5),
        offset in 0..20_000_usize, length in 0..10_000_usize, name in prop_oneof![Just("1.sst"), Just("1.log")],
    ) {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(name);
        let pieces = Vec::from_iter(sizes.iter().map(|size| Vec::from_iter((0..=250).cycle().take(*size))));
        write(&path, &pieces);

        let content = pieces.concat();
        prop_assert_eq!(&read(&path).unwrap(), &content);
        let mut buffer = vec![0; length];
        let bytes = Reader::open(&path, &encryption()).unwrap().read_at(&mut buffer, offset as u64).unwrap();
        prop_assert_eq!(&buffer[..bytes], &content[offset.min(content.len())..(offset + length).min(content.len())]);
    }
}

#[test]
fn a_changed_byte_costs_only_its_frame_of_a_log() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("1.log");
    write(&path, &[vec![10; 20], vec![11; 20], vec![12; 20]]);
    let stored = fs::read(&path).unwrap();
    let header_bytes = usize::try_from(HEADER_BYTES).unwrap();
    let frame_bytes = (stored.len() - header_bytes) / 3;

    for at in header_bytes..stored.len() {
        let mut changed = stored.clone();
        changed[at] ^= 1;
        fs::write(&path, changed).unwrap();
        let content = read(&path).unwrap();
        for (frame, byte) in [10, 11, 12].into_iter().enumerate() {
            let is_changed = frame == (at - header_bytes) / frame_bytes;
            assert_eq!(content.contains(&byte), !is_changed, "byte {at}");
            assert!(is_changed || content[20 * frame..][..20] == [byte; 20], "byte {at}");
        }
    }

    for length in 0..stored.len() {
        fs::write(&path, &stored[..length]).unwrap();
        assert_eq!(read(&path).unwrap().len(), length.saturating_sub(header_bytes) / frame_bytes * 20);
    }
}

#[test]
fn moved_blocks_and_plain_files_are_not_read() {
    let directory = tempfile::tempdir().unwrap();
    let [first, second] = ["1.sst", "2.sst"].map(|name| directory.path().join(name));
    write(&first, &[vec![1; 4096], vec![2; 4096]]);
    write(&second, &[vec![3; 8192]]);
    let stored = fs::read(&first).unwrap();
    let (header, blocks) = stored.split_at(24);
    let (one, two) = blocks.split_at(blocks.len() / 2);

    for forged in [[header, two, one].concat(), [header, &fs::read(&second).unwrap()[24..]].concat()] {
        fs::write(&first, forged).unwrap();
        assert!(read(&first).unwrap().iter().all(|byte| *byte > 3));
    }

    fs::write(&first, [1; 8192]).unwrap();
    assert_eq!(read(&first).unwrap_err().kind(), io::ErrorKind::InvalidData);
}
