//! Sharing, pruning and recovery of the cache.

use std::{fs, os::unix::fs::MetadataExt, path::Path, thread};

use super::fixture::*;
use crate::images::{Problem, Prune, Step, cache::copy_to_file};

#[test]
fn parallel_loads_unpack_each_layer_once() {
    let machine = &Machine::new();
    machine.write("1", Layout::version("1").archive());
    machine.write("2", Layout::version("2").archive());

    let steps = thread::scope(|scope| {
        let loads = ["./1", "./2", "./1", "./2", "./1", "./2"].map(|name| scope.spawn(move || machine.steps(name)));
        loads.map(|load| load.join().unwrap()).concat()
    });
    assert_eq!(steps.iter().filter(|step| matches!(step, Step::Unpacking { .. })).count(), 3);
    assert_eq!(machine.store.cache.names().len(), 2);
    assert_eq!(machine.path("cache").metadata().unwrap().mode() & 0o777, 0o700);
}

#[test]
fn loads_succeed_while_another_command_prunes() {
    let machine = Machine::new();
    machine.write("1", Layout::version("1").archive());
    for _ in 0..10 {
        thread::scope(|scope| {
            scope.spawn(|| machine.store.prune(Prune::All, &|_| {}).unwrap());
            scope.spawn(|| assert_eq!(read(&machine.load("./1").unwrap(), "version"), "1"));
        });
    }
}

#[test]
fn a_pinned_image_is_used_until_it_is_pruned() {
    let machine = Machine::new();
    let old = machine.load_layout(&Layout::version("1")).unwrap().id;
    machine.load_layout(&Layout::version("2")).unwrap();
    let pinned = machine.wanted(&old);
    assert_eq!(machine.store.load(&pinned, &|_| {}).unwrap().id, old);

    assert_eq!(machine.store.prune(Prune::Unnamed, &|_| {}).unwrap().removed.len(), 1);
    assert_eq!(machine.count_cached("layers"), 2);
    assert!(machine.store.load(&pinned, &|_| {}).is_err());
}

#[test]
fn pruning_keeps_an_image_that_is_in_use() {
    let machine = Machine::new();
    let image = machine.load_layout(&Layout::version("1")).unwrap();
    assert_eq!(machine.store.prune(Prune::All, &|_| {}).unwrap().in_use.len(), 1);
    assert_eq!(read(&image, "version"), "1");

    let short_id = image.id["sha256:".len()..][..12].to_owned();
    drop(image);
    assert_problem!(machine.store.prune(Prune::Named(&["other".into()]), &|_| {}), Problem::NotCached);
    machine.store.prune(Prune::Named(&[short_id]), &|_| {}).unwrap();
    assert_eq!(machine.store.list().unwrap(), []);
    assert_eq!(machine.count_cached("layers"), 0);
}

#[test]
fn the_next_command_removes_the_work_of_a_killed_one() {
    let machine = Machine::new();
    fs::create_dir_all(machine.store.cache.folder.join("scratch/killed/root")).unwrap();
    machine.load_layout(&Layout::version("1")).unwrap();
    assert_eq!(machine.count_cached("scratch"), 0);
}

#[test]
fn an_interrupted_load_leaves_nothing() {
    let mut machine = Machine::new();
    machine.store = machine.store.interrupted_by(|| true);
    assert_problem!(machine.load_layout(&Layout::version("1")), Problem::Interrupted);
    assert_eq!(["scratch", "layers", "images"].map(|kind| machine.count_cached(kind)), [0; 3]);
}

#[test]
fn a_full_disk_is_not_blamed_on_the_image() {
    let result = copy_to_file(&mut &b"data"[..], &mut &mut [0; 2][..], Path::new("file"));
    assert!(matches!(result, Err(Problem::Cache { .. })));
}
