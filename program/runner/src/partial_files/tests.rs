use std::io::Write;

use super::*;

const KILLED_AT: u64 = 100;

/// A file with a first row, and the list and the obstacle after its writer was killed.
fn killed(written: WriteMode) -> (tempfile::TempPath, PartialFiles, Option<String>) {
    let path = tempfile::NamedTempFile::new().unwrap().into_temp_path();
    fs::write(&path, "row\n").unwrap();
    let written = [(path.to_path_buf(), written)].into();
    let evidence = WriteEvidence { used_bytes: KILLED_AT, written, ..WriteEvidence::default() };
    let (files, obstacle) = PartialFiles::default().after(AttemptExit::Killed, evidence);
    (path, files, obstacle)
}

fn writer_of(program: &str) -> Writer {
    Writer::new(&[program.to_owned()], None, "/other".as_ref(), true)
}

fn is_trusted(files: &PartialFiles, peak_bytes: u64, writer: &str) -> bool {
    let evidence = WriteEvidence {
        outputs: [("/other".into(), writer_of(writer))].into(),
        ..WriteEvidence::default()
    };
    let (left, obstacle) = files.clone().after(
        AttemptExit::Exited { is_success: true, peak_bytes, forbids_copies: false },
        evidence,
    );
    assert_eq!(
        left.is_empty(),
        obstacle.is_none(),
        "a failure keeps the list for the next attempt"
    );
    obstacle.is_none()
}

#[test]
fn a_rerun_is_trusted_if_it_changes_the_file_or_does_the_same_work_elsewhere() {
    let (path, files, obstacle) = killed(WriteMode::InPlace { writer: Some(writer_of("sort")) });
    assert_eq!(obstacle, None);
    assert!(!is_trusted(&files, 10, "sort"), "it has stayed small");
    assert!(!is_trusted(&files, 500, "xz"), "only a later step has run");
    assert!(is_trusted(&files, KILLED_AT, "sort"), "it has used another temporary file");
    fs::write(&path, "row\nrow\n").unwrap();
    assert!(is_trusted(&files, 10, "xz"), "it has gone on from a checkpoint");
}

#[test]
fn a_database_may_stay_unchanged() {
    let (_path, files, _) = killed(WriteMode::InPlace { writer: None });
    assert!(is_trusted(&files, KILLED_AT, "any"));
}

#[test]
fn appended_rows_are_an_obstacle_until_they_are_removed() {
    assert_eq!(killed(WriteMode::Appended { clean_len: Some(4) }).2, None, "the row is older");
    assert!(
        killed(WriteMode::Appended { clean_len: Some(0) }).2.is_some(),
        "it was written in dying"
    );
    let (path, files, obstacle) = killed(WriteMode::Appended { clean_len: None });
    assert!(obstacle.unwrap().contains(path.to_str().unwrap()));
    File::options().append(true).open(&path).unwrap().write_all(b"of another\n").unwrap();
    assert!(files.clone().unchanged().doubling().is_some());
    fs::write(&path, "of another\n").unwrap();
    assert_eq!(files.unchanged().doubling(), None);
}

#[test]
fn the_stored_form_is_read_and_written_as_documented() {
    let text = concat!(
        r#"[{"path":"/a","killed_at_bytes":1,"state":"appended","len":2,"tail_hash":3},"#,
        r#"{"path":[47,255],"killed_at_bytes":1,"state":"written","len":0,"changed":[4,5],"writer":null},"#,
        r#"{"path":"/c","killed_at_bytes":1,"state":"vanished","writer":{"program":6,"call":7,"is_told_name":true}}]"#
    );
    let files: PartialFiles = serde_json::from_str(text).unwrap();
    assert_eq!(serde_json::to_string(&files).unwrap(), text);
    assert_eq!(files.0[1].path().as_os_str().as_encoded_bytes(), b"/\xff");
}
