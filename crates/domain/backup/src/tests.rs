use super::*;

fn manifest() -> Manifest {
    let (version, id, cluster) = ("1.0.0".to_owned(), "07".to_owned(), "0c".to_owned());
    let (founding, predecessor, earlier_ms) = (None, None, Vec::new());
    Manifest {
        first_change_ms: None,
        format: FORMAT,
        version,
        id,
        cluster,
        founding,
        predecessor,
        earlier_ms,
        taken_ms: 5,
        shards: 1,
        job_groups: 1,
    }
}

/// Each page is its section and its flags.
fn file(manifest: &Manifest, pages: &[(u32, u8)]) -> Vec<u8> {
    let (mut encoder, mut file) = Encoder::start(manifest);
    for (number, &(section, flags)) in (0..).zip(pages) {
        let place = Place { number, section, is_first: flags & FIRST != 0, is_last: flags & LAST != 0 };
        file.extend(encoder.page(place, manifest.page_name(place).as_bytes()));
    }
    [file, encoder.end()].concat()
}

/// Returns the number of pages.
fn check(file: &[u8], piece_bytes: usize) -> Result<usize, FormatError> {
    let (mut decoder, mut pages) = (Decoder::default(), 0);
    for piece in file.chunks(piece_bytes) {
        decoder.push(piece);
        while let Some((place, content)) = decoder.next_page()? {
            assert_eq!(content, manifest().page_name(place).as_bytes());
            pages += 1;
        }
    }
    decoder.finish().map(|_| pages)
}

const WHOLE: u8 = FIRST | LAST;

/// The first section starts again after two pages.
const PAGES: [(u32, u8); 6] = [(0, FIRST), (0, 0), (0, FIRST), (0, LAST), (1, WHOLE), (2, WHOLE)];

#[test]
fn a_backup_is_read_in_pieces_of_any_size() {
    for piece_bytes in [1, 7, 64, 1 << 20] {
        assert_eq!(check(&file(&manifest(), &PAGES), piece_bytes), Ok(6));
    }
}

#[test]
fn every_changed_missing_or_extra_byte_is_detected() {
    let file = file(&manifest(), &PAGES);
    for at in 0..file.len() {
        assert_eq!(check(&file[..at], 64), Err(FormatError::Truncated(at as u64)));
        let mut changed = file.clone();
        changed[at] ^= 0x10;
        assert!(check(&changed, 64).is_err(), "changed byte {at}");
        assert!(check(&[&file[..at], &file[at + 1..]].concat(), 64).is_err(), "missing byte {at}");
    }
    assert_eq!(check(&[&file[..], b"\n"].concat(), 64), Err(FormatError::Damaged(file.len() as u64)));
}

#[test]
fn sections_must_be_complete_and_in_order() {
    for pages in [
        &[(0, WHOLE), (1, WHOLE)][..],
        &[(0, WHOLE), (2, WHOLE), (1, WHOLE)],
        &[(0, FIRST), (1, WHOLE), (2, WHOLE)],
        &[(0, WHOLE), (1, LAST), (2, WHOLE)],
        &[(0, WHOLE), (1, WHOLE), (2, FIRST)],
        &[(0, WHOLE), (1, WHOLE), (2, WHOLE), (3, WHOLE)],
    ] {
        assert!(matches!(check(&file(&manifest(), pages), 64), Err(FormatError::Damaged(_))), "{pages:?}");
    }
}

#[test]
fn other_files_are_named_for_what_they_are() {
    assert_eq!(check(br#"{"format": 1}"#, 64), Err(FormatError::Foreign));
    assert_eq!(check(&file(&Manifest { format: 2, ..manifest() }, &PAGES), 64), Err(FormatError::FutureFormat(2)));
    let (encoder, start) = Encoder::start(&manifest());
    assert_eq!(
        check(&[start, encoder.fail("no leader")].concat(), 64),
        Err(FormatError::Failed("no leader".to_owned()))
    );
}

#[test]
fn a_backup_is_the_same_clusters_by_its_founding_a_record_or_its_time() {
    let of = |cluster: &str, founding: Option<&str>, taken_ms| Manifest {
        cluster: cluster.to_owned(),
        founding: founding.map(str::to_owned),
        taken_ms,
        ..manifest()
    };
    let own = Manifest {
        predecessor: Some("lost".to_owned()),
        earlier_ms: vec![2],
        first_change_ms: Some(3),
        ..of("a", Some("first"), 9)
    };
    for (other, owner, continues) in [
        (of("a", Some("first"), 1), Owner::Same, true),
        (of("a", Some("second"), 2), Owner::Other, false),
        (of("b", None, 1), Owner::Other, false),
        (of("a", None, 1), Owner::Other, false),
        (of("a", None, 2), Owner::Same, true),
        (of("a", None, 4), Owner::Same, true),
        (of("lost", Some("second"), 2), Owner::Predecessor, true),
        (of("lost", Some("second"), 4), Owner::Predecessor, false),
        (of("lost earlier", None, 2), Owner::Predecessor, true),
    ] {
        assert_eq!((own.owner_of(&other), own.continues(&other)), (owner, continues), "{other:?}");
    }
    assert_eq!([&own, &of("a", None, 1)].map(|older| of("a", None, 10).owner_of(older)), [Owner::Same; 2]);

    let established = Manifest { earlier_ms: (5..).step_by(2).take(MAX_EARLIER).collect(), ..own };
    assert_eq!([4, 5, 6].map(|taken_ms| established.continues(&of("lost", None, taken_ms))), [true, true, false]);
}

#[test]
fn the_largest_manifest_is_read_from_the_start_of_a_damaged_file() {
    let largest = Manifest { earlier_ms: vec![i64::MIN; MAX_EARLIER], ..manifest() };
    let start = [Encoder::start(&largest).1, vec![0xff; 64]].concat();
    assert!(start.len() < START_BYTES as usize / 2);
    assert_eq!(Manifest::of_start(&start), Ok(largest));
    assert_eq!(Manifest::of_start(&start[..40]), Err(FormatError::Truncated(40)));
    assert_eq!(Manifest::of_start(b"notes"), Err(FormatError::Foreign));
}

#[test]
fn the_start_of_a_file_includes_an_outline_of_any_size() {
    for outline in [vec![7; 10], vec![7; 100_000]] {
        let (_, file) = Encoder::start_with_outline(&manifest(), Some(&outline));
        let (mut start, mut decoder) = (Vec::new(), Decoder::default());
        read_start(&*file, &mut start).expect("memory can be read");
        assert_eq!(Manifest::of_start(&start), Ok(manifest()));

        decoder.push(&start);
        assert_eq!((decoder.next_page(), decoder.outline()), (Ok(None), Some(&*outline)));
    }
}
