use std::os::unix::fs::symlink;

use super::*;
use crate::files::layout::RECORD_FILE;

fn open(path: &Path) -> OutputFolder {
    OutputFolder::open(Some(path)).unwrap()
}

/// Clears the folder, and returns the number of removed files.
fn clear(path: &Path) -> usize {
    open(path).clear(|_| true, &[], &[]).unwrap().len()
}

fn folder_with(names: &[&str]) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    let output = open(folder.path());
    names.iter().for_each(|name| output.write(&folder.path().join(name), name).unwrap());
    folder
}

fn append_to_record(folder: &Path, text: &str) {
    File::options().append(true).open(folder.join(RECORD_FILE)).unwrap().write_all(text.as_bytes()).unwrap();
}

#[test]
fn an_edit_of_the_same_size_makes_a_file_the_users() {
    let folder = folder_with(&["a/one", "b/two"]);
    let edited = folder.path().join("a/one");
    fs::write(&edited, "a/ONE").unwrap();

    let error = open(folder.path()).write(&edited, "new").unwrap_err();
    assert!(matches!(Conflict::of(&error), Some(Conflict::Edited(_))), "{error}");
    assert_eq!(clear(folder.path()), 1);
    assert_eq!(fs::read_to_string(edited).unwrap(), "a/ONE");
    assert!(!folder.path().join("b").exists());
}

#[test]
fn a_copied_folder_is_still_ferrets() {
    let folder = folder_with(&["one"]);
    let copy = tempfile::tempdir().unwrap();
    for name in ["one", RECORD_FILE] {
        fs::copy(folder.path().join(name), copy.path().join(name)).unwrap();
    }

    assert_eq!(clear(copy.path()), 1);
    assert!(folder.path().join("one").exists());
}

#[test]
fn files_behind_a_symlink_are_the_users() {
    let folder = folder_with(&["a/one"]);
    let archive = tempfile::tempdir().unwrap();
    fs::rename(folder.path().join("a"), archive.path().join("a")).unwrap();
    symlink(archive.path().join("a"), folder.path().join("a")).unwrap();

    assert_eq!(clear(folder.path()), 0);
    let error = open(folder.path()).write(&folder.path().join("a/two"), "").unwrap_err();
    assert!(matches!(Conflict::of(&error), Some(Conflict::NoFolder(_))), "{error}");
    assert_eq!(fs::read_dir(archive.path().join("a")).unwrap().count(), 1);
}

#[test]
fn a_killed_command_leaves_nothing_that_the_next_one_keeps() {
    let folder = folder_with(&[]);
    let output = open(folder.path());
    output.write(&folder.path().join("one"), "old").unwrap();

    // The kill comes while one file is unfinished, one is listed but not yet replaced, and a line is half written.
    output.prepare(FILE_MODE, &mut |file| file.write_all(b"half")).unwrap().keep().unwrap();
    output.record().append(Path::new("one"), "the new hash".to_owned()).unwrap();
    drop(output);
    append_to_record(folder.path(), "{\"path\":\"tw");

    assert_eq!(clear(folder.path()), 1);
    let names: Vec<_> = fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(names, [RECORD_FILE]);
}

#[test]
fn a_record_cannot_name_a_file_outside_its_folder() {
    let parent = folder_with(&["outside"]);
    let folder = parent.path().join("inner");
    clear(&folder);
    let hash = hash_file(&parent.path().join("outside")).unwrap();
    append_to_record(&folder, &format!("{{\"path\":\"../outside\",\"hash\":\"{hash}\"}}\n"));

    assert!(OutputFolder::open(Some(&folder)).is_err());
}

#[test]
fn nodes_get_a_new_folder_and_only_their_files_are_recorded() {
    let folder = folder_with(&[]);
    let wanted = folder.path().join("nodes");
    fs::create_dir(&wanted).unwrap();

    let output = open(folder.path());
    let lent = output.lend(&wanted).unwrap();
    assert_eq!(lent, folder.path().join("nodes-2"));
    fs::write(lent.join("n1.log"), "started").unwrap();
    fs::write(lent.join("notes.txt"), "mine").unwrap();
    output.take_back(&lent).unwrap();
    drop(output);

    assert_eq!(clear(folder.path()), 1);
    assert!(lent.join("notes.txt").exists());
}

#[test]
fn the_first_format_of_the_record_is_read() {
    let folder = tempfile::tempdir().unwrap();
    let record = "{\"version\":1,\"temporary\":\".ferret-20260419-142501-1f3c-\"}\n\
                  {\"path\":\"empty\",\"hash\":\"99aa06d3014798d86001c324468d497f\"}\n";
    fs::write(folder.path().join(RECORD_FILE), record).unwrap();
    fs::write(folder.path().join("empty"), "").unwrap();

    assert_eq!(clear(folder.path()), 1);
}
