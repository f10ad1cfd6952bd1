use super::*;

fn place(task: u64, token: u64, from: u64) -> Place {
    let numbers = StartNumbers { start: token, attempt: 1 };
    Place { position: Position { task, token, from }, numbers }
}

/// The token, position and text of each part of a task's output.
fn parts(store: &WorkerOutput, task: u64) -> Vec<(u64, u64, String)> {
    let (mut position, mut all) = (place(task, 0, 0).position, Vec::new());
    while let Some((Place { position: at, .. }, bytes)) = store.read(position).unwrap() {
        position = Position { from: at.from + bytes.len() as u64, ..at };
        all.push((at.token, at.from, String::from_utf8(bytes).unwrap()));
    }
    all
}

#[test]
fn repeated_bytes_are_stored_once_and_gaps_stay_visible_after_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let open = || WorkerOutput::new(folder.path().join("new"), BYTES_MAX);
    let store = open();
    for (task, token, from, text) in [
        (7, 1, 0, "ab"),
        (7, 1, 0, "ab"),
        (7, 1, 1, "bcd"),
        (7, 1, 9, "z"),
        (7, 3, 0, "next"),
        (8, 2, 0, "!"),
    ] {
        store.write(place(task, token, from), text.as_bytes(), |_| false).unwrap();
    }
    let expected = [(1, 0, "abcd".into()), (1, 9, "z".into()), (3, 0, "next".into())];
    assert_eq!(parts(&store, 7), expected);
    assert_eq!(parts(&open(), 7), expected);
    assert_eq!(store.read(place(7, 1, 2).position).unwrap(), Some((place(7, 1, 2), b"cd".into())));
    store.sweep(|task| task == 7);
    assert_eq!((parts(&open(), 7).len(), parts(&open(), 8).len()), (0, 1));
    assert_eq!(open().deleted(), Deleted::default());
}

#[test]
fn the_output_of_failed_tasks_is_deleted_last_and_no_loss_is_silent() {
    let folder = tempfile::tempdir().unwrap();
    let open = || WorkerOutput::new(folder.path().to_owned(), 32 * BLOCK_BYTES);
    let (store, has_succeeded) = (open(), |task| task % 10 != 0);
    let check = || {
        let store = open();
        let kept = Vec::from_iter((1..=200).filter(|task| !parts(&store, *task).is_empty()));
        for task in 1..=200 {
            let may_lack = store.deleted().may_include(task, has_succeeded(task));
            assert_eq!(may_lack, !kept.contains(&task), "{task}");
        }
        kept
    };
    for task in 1..=200 {
        store.write(place(task, task, 0), b"text", has_succeeded).unwrap();
        assert!(fs::read_dir(folder.path()).unwrap().count() <= 32 + 1);
    }
    let kept = check();
    assert!((1..=20).all(|tens| kept.contains(&(10 * tens))) && kept.contains(&199), "{kept:?}");
    store.halve(has_succeeded);
    assert!(check().len() <= 16);
}
