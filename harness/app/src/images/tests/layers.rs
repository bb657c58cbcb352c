//! How layers become a root folder, and which layers are refused.

use std::{fs, os::unix::fs::MetadataExt, path::Path};

use proptest::{collection::vec, prelude::*, sample::select, test_runner::RngSeed};
use ruzstd::encoding::{CompressionLevel, compress_to_vec};
use tar::EntryType;

use super::fixture::*;
use crate::images::{Attributes, Problem, limits};

fn flatten(layers: &[&[Vec<u8>]]) -> Vec<String> {
    let machine = Machine::new();
    walk(&machine.load_layers(layers).unwrap().root)
}

#[test]
fn a_whiteout_hides_only_lower_layers_wherever_it_stands() {
    let lower = [file("a/b/old", ""), file("a/old", ""), file("a.txt", "")];
    for whiteout in ["a/.wh..wh..opq", ".wh.a"] {
        let expected = ["a", "a.txt", "a/b", "a/b/new"];
        assert_eq!(flatten(&[&lower, &[file(whiteout, ""), file("a/b/new", "")]]), expected);
        assert_eq!(flatten(&[&lower, &[file("a/b/new", ""), file(whiteout, "")]]), expected);
    }
    assert_eq!(flatten(&[&lower, &[file(".wh.a", ""), file(".wh.missing", "")]]), ["a.txt"]);
}

#[test]
fn folders_merge_and_other_entries_replace() {
    assert_eq!(flatten(&[&[file("a/b", "")], &[folder("a")]]), ["a", "a/b"]);
    assert_eq!(flatten(&[&[file("a/b", "")], &[file("a", "")], &[folder("a")]]), ["a"]);

    let lower = [file("usr/x", ""), symlink("lib", "usr")];
    assert_eq!(flatten(&[&lower, &[folder("lib"), file("lib/.wh..wh..opq", "")]]), ["lib", "usr", "usr/x"]);
    assert_eq!(flatten(&[&lower, &[file(".wh.lib", "")]]), ["usr", "usr/x"]);
}

#[test]
fn a_layer_writes_through_the_links_of_lower_layers() {
    let lower = [file("usr/lib/old", ""), symlink("lib", "usr/lib"), symlink("var/run", "/run")];
    let upper = [file("lib/new", ""), file("lib/.wh.old", ""), file("var/run/pid", "")];
    assert_eq!(
        flatten(&[&lower, &upper]),
        ["lib", "run", "run/pid", "usr", "usr/lib", "usr/lib/new", "var", "var/run"]
    );
}

#[test]
fn a_hard_link_keeps_its_content_when_the_target_is_replaced() {
    let machine = Machine::new();
    let image = machine.load_layers(&[&[file("a", "old")], &[hard_link("b", "a")], &[file("a", "new")]]).unwrap();
    assert_eq!(read(&image, "a"), "new");
    assert_eq!(read(&image, "b"), "old");
}

#[test]
fn owners_and_special_modes_are_recorded_and_not_applied() {
    let machine = Machine::new();
    let layer = [
        entry(EntryType::Regular, "su", b"", |header| header.set_mode(0o4011)),
        entry(EntryType::Directory, "closed", b"", |header| header.set_mode(0)),
        entry(EntryType::Directory, "tmp", b"", |header| header.set_mode(0o1777)),
        symlink("link", "closed"),
        entry(EntryType::Regular, "link/data", b"", |header| header.set_uid(999)),
        entry(EntryType::Char, "device", b"", |_| {}),
    ];
    let image = machine.load_layers(&[&layer]).unwrap();

    for (name, mode) in [("su", 0o711), ("closed", 0o700), ("tmp", 0o1777)] {
        assert_eq!(image.root.join(name).metadata().unwrap().mode() & 0o7777, mode, "{name}");
    }
    let expected = [("/su", 0, 0o4011), ("/closed", 0, 0), ("/closed/data", 999, 0o755)];
    let expected = expected.map(|(path, user, mode)| (path.into(), Attributes { user, group: 0, mode }));
    assert_eq!(image.attributes, expected.into());
    assert!(!image.root.join("device").exists());
}

#[test]
fn modification_times_come_from_the_image() {
    let machine = Machine::new();
    let extended = entry(EntryType::XHeader, "pax", b"14 mtime=77.9\n", |_| {});
    let image = machine.load_layers(&[&[folder("a"), symlink("a/link", "b")], &[extended, file("a/b/c", "")]]).unwrap();

    for (name, time) in [("", 0), ("a", MODIFIED_S), ("a/link", MODIFIED_S), ("a/b", 0), ("a/b/c", 77)] {
        assert_eq!(image.root.join(name).symlink_metadata().unwrap().mtime().cast_unsigned(), time, "{name}");
    }
}

#[test]
fn compressed_layers_can_have_several_frames() {
    let text = "line\n".repeat(300);
    let layer = file("a", &text);
    let (first, second) = layer.split_at(700);
    let skippable = vec![0x50, 0x2a, 0x4d, 0x18, 1, 0, 0, 0, 9];
    let zstd =
        [first, second].map(|part| [compress_to_vec(part, CompressionLevel::Fastest), skippable.clone()].concat());

    let config = configuration(std::slice::from_ref(&layer));
    for blob in [[gzip(first), gzip(second)].concat(), zstd.concat()] {
        let machine = Machine::new();
        assert_problem!(
            machine.load_layout(&Layout::with_config(&config, &[blob[..40].to_vec()])),
            Problem::Damaged(_)
        );
        assert_eq!(read(&machine.load_layout(&Layout::with_config(&config, &[blob])).unwrap(), "a"), text);
    }
}

#[test]
fn a_layer_may_lack_its_padding_but_no_content() {
    let layer = file("a", "1234");
    assert_eq!(flatten(&[&[layer[..516].to_vec()], &[]]), ["a"]);
    for length in [50, 400, 512, 515] {
        assert_problem!(Machine::new().load_layers(&[&[layer[..length].to_vec()]]), Problem::Damaged(_));
    }
}

#[test]
fn escaping_and_impossible_entries_are_refused() {
    let layers = [
        vec![file("../a", "")],
        vec![file("a/../../a", "")],
        vec![file(".wh...", "")],
        vec![file("a/.wh.", "")],
        vec![hard_link("a", "../record")],
        vec![folder("a"), hard_link("b", "a")],
        vec![symlink(".", "a")],
        vec![symlink("a", "a"), file("a/b", "")],
        vec![file("a", ""), file("a/b", "")],
        vec![file(&"a".repeat(256), "")],
    ];
    for layer in layers {
        assert_problem!(Machine::new().load_layers(&[&layer]), Problem::RefusedEntry { .. });
    }
}

#[test]
fn an_error_contains_no_terminal_commands() {
    let error = Machine::new().load_layers(&[&[file("../\x1b[2J\n", "")]]).unwrap_err();
    assert!(!error.to_string().contains(char::is_control));
}

#[test]
fn sizes_are_limited() {
    let entries = [
        entry(EntryType::Regular, "a", b"", |header| header.set_size(limits::IMAGE_BYTES.max + 1)),
        entry(EntryType::XHeader, "a", b"", |header| header.set_size(1 << 30)),
        file(&"a/".repeat(129), ""),
        symlink("a", &"a".repeat(4000)),
    ];
    for entry in entries {
        assert_problem!(Machine::new().load_layers(&[&[entry]]), Problem::TooLarge { .. });
    }
    assert_problem!(Machine::new().load_layers(&[&[][..]; 257]), Problem::TooLarge { .. });

    assert!(limits::Usage { entries: limits::ENTRIES.max, ..Default::default() }.add_entry(1, 0).is_err());
    assert!(limits::Usage { name_bytes: limits::NAME_BYTES.max, ..Default::default() }.add_entry(1, 0).is_err());
    assert!(matches!(crate::images::manifest::read_document(std::io::repeat(0)), Err(Problem::TooLarge { .. })));
}

fn any_path() -> impl Strategy<Value = String> {
    vec(select(&["a", "a", "a", "b", "kept"][..]), 1..3).prop_map(|parts| parts.join("/"))
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 200, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default()
    })]

    #[test]
    fn no_layer_reaches_outside_the_root(plan in vec(vec((0..9, any_path(), any_path()), 1..4), 1..4)) {
        let machine = Machine::new();
        machine.write("outside/kept", "kept");
        let outside = machine.path("outside");

        let layers: Vec<Vec<u8>> = plan.iter().map(|layer| layer.iter().flat_map(|(kind, path, other)| match kind {
            0 => file(&format!("{path}/kept"), "changed"),
            1 => folder(path),
            2 => symlink(path, other),
            3 | 4 => symlink(path, outside.to_str().unwrap()),
            5 => symlink(path, "../../../../../outside"),
            6 => hard_link(path, &format!("{other}/kept")),
            7 => file(&format!("{path}/.wh.kept"), ""),
            _ => file(&format!("{path}/.wh..wh..opq"), ""),
        }).collect()).collect();

        match machine.load_layout(&Layout::with_config(&configuration(&layers), &layers)) {
            Ok(image) => for path in walk(&image.root) {
                prop_assert!(!path.contains(".wh."));
                let resolved = image.resolve(Path::new(&path));
                prop_assert!(resolved.canonicalize().unwrap_or(resolved).starts_with(&image.root));
            },
            Err(error) => prop_assert!(matches!(error.problem(), Problem::RefusedEntry { .. }), "{}", error),
        }
        prop_assert_eq!(walk(&outside), ["kept"]);
        prop_assert_eq!(fs::read(outside.join("kept")).unwrap(), b"kept");
        prop_assert_eq!(outside.join("kept").metadata().unwrap().nlink(), 1);
    }
}
