//! The formats of archives and folders, and the choice of an image in them.

use std::fs;

use serde_json::{Value, json};

use super::fixture::*;
use crate::images::{Problem, digest::Digest, manifest::architecture};

fn add_version(layout: &mut Layout, text: &str) -> Value {
    let layers = [file("version", text)];
    layout.add_image(&configuration(&layers), &layers)
}

fn docker_archive(config_name: &str, config: &Value, layer_name: &str, members: &[Vec<u8>]) -> Vec<u8> {
    let manifest = json!([{ "Config": config_name, "RepoTags": ["localhost/api:1"], "Layers": [layer_name] }]);
    [members.concat(), file(config_name, config.to_string()), file("./manifest.json", manifest.to_string())].concat()
}

#[test]
fn every_format_gives_the_same_image_and_is_read_once() {
    let layers = [file("version", "1")];
    let config = configuration(&layers);
    let id = Digest::of(config.to_string().as_bytes());

    let old_members = [file("a/layer.tar", &layers[0]), symlink("b/layer.tar", "../a/layer.tar")];
    let old_docker = docker_archive(&format!("{}.json", id.hex()), &config, "b/layer.tar", &old_members);
    let new_members = [file("blobs/sha256/a", &layers[0]), file("index.json", r#"{"manifests":null}"#)];
    let new_docker = docker_archive(&format!("blobs/sha256/{}", id.hex()), &config, "blobs/sha256/a", &new_members);
    let jib = docker_archive("config.json", &config, "a.tar.gz", &[file("a.tar.gz", gzip(&layers[0]))]);
    let oci = Layout::with_config(&config, &layers).archive();

    for archive in [gzip(&oci), oci, old_docker, new_docker, jib] {
        let machine = Machine::new();
        assert_eq!(machine.store.find_local(&machine.wanted("./a:b.tar")).unwrap(), None);
        machine.write("a:b.tar", archive);
        assert!(machine.store.find_local(&machine.wanted("./a:b.tar")).unwrap().is_some());
        assert!(!machine.path("cache").exists());

        let image = machine.load("./a:b.tar").unwrap();
        assert_eq!(image.id, id.to_string());
        assert_eq!(read(&image, "version"), "1");
        assert_eq!(machine.steps("./a:b.tar"), []);
    }
}

#[test]
fn a_replaced_archive_is_read_again() {
    let machine = Machine::new();
    for version in ["1", "2"] {
        machine.write("new.tar", Layout::version(version).archive());
        fs::rename(machine.path("new.tar"), machine.path("a.tar")).unwrap();
        assert_eq!(read(&machine.load("./a.tar").unwrap(), "version"), version);
    }
}

#[test]
fn images_are_selected_and_imported_by_name() {
    let machine = Machine::new();
    let mut layout = Layout::default();
    let images = ["docker.io/library/db:17", "localhost/api:latest"].map(|name| {
        let mut image = add_version(&mut layout, name);
        image["annotations"] = json!({ "org.opencontainers.image.ref.name": name });
        image
    });
    layout.set_index(&images);

    assert_problem!(machine.load_layout(&layout), Problem::SeveralImages { .. });
    assert_problem!(machine.load("./oci:db"), Problem::NotInArchive { .. });
    assert_eq!(read(&machine.load("./oci:db:17").unwrap(), "version"), "docker.io/library/db:17");

    assert_problem!(machine.load("api"), Problem::PullForbidden);
    machine.store.add(machine.path("oci").to_str().unwrap(), None, &|_| {}).unwrap();
    assert_eq!(read(&machine.load("api").unwrap(), "version"), "localhost/api:latest");
    assert!(machine.store.find_local(&machine.wanted("library/db:17")).unwrap().is_some());
}

#[test]
fn importing_an_unnamed_image_needs_a_tag() {
    let machine = Machine::new();
    machine.write("a.tar", Layout::version("1").archive());
    let path = machine.path("a.tar").display().to_string();

    assert_problem!(machine.store.add(&path, None, &|_| {}), Problem::Unnamed);
    let added = machine.store.add(&path, Some("api"), &|_| {}).unwrap();
    assert_eq!(machine.load("api:latest").unwrap().id, added[0].id);
}

#[test]
fn an_index_gives_the_most_portable_image_for_this_machine() {
    let mut layout = Layout::default();
    let platforms = [
        ("attestation", json!({ "os": "unknown", "architecture": "unknown" })),
        ("mainframe", json!({ "os": "linux", "architecture": "s390x" })),
        ("optimized", json!({ "os": "linux", "architecture": architecture(), "variant": "v3" })),
        ("portable", json!({ "os": "linux", "architecture": architecture() })),
    ];
    let images = platforms.map(|(text, platform)| {
        let mut image = add_version(&mut layout, text);
        image["platform"] = platform;
        image
    });
    let nested = layout.add_blob(json!({ "manifests": images }).to_string());

    let machine = Machine::new();
    layout.set_index(&[nested]);
    assert_eq!(read(&machine.load_layout(&layout).unwrap(), "version"), "portable");
    layout.set_index(&images[..2]);
    assert!(machine.load_layout(&layout).unwrap_err().to_string().contains("built for linux/s390x, but"));
}

#[test]
fn the_configuration_must_name_this_architecture() {
    let mut config = configuration(&[]);
    config["architecture"] = json!("s390x");
    assert_problem!(Machine::new().load_layout(&Layout::with_config(&config, &[])), Problem::WrongPlatform { .. });
}

#[test]
fn every_blob_is_verified() {
    let intact = Layout::version("1");
    for name in intact.files.keys().filter(|name| name.starts_with("blobs")) {
        let mut layout = intact.clone();
        *layout.files.get_mut(name).unwrap().last_mut().unwrap() ^= 1;
        assert_problem!(Machine::new().load_layout(&layout), Problem::WrongDigest { .. });

        layout.files.remove(name);
        assert_problem!(Machine::new().load_layout(&layout), Problem::MissingPart(_));
    }
}

#[test]
fn a_layer_cannot_enter_the_cache_under_the_digest_of_another() {
    let machine = Machine::new();
    let layout = Layout::with_config(&configuration(&[file("a", "real")]), &[file("a", "fake")]);
    assert_problem!(machine.load_layout(&layout), Problem::WrongDigest { .. });
    assert_eq!(machine.count_cached("layers"), 0);
}

#[test]
fn damaged_archives_are_refused() {
    let archive = Layout::version("1").archive();
    for bytes in [&archive[..600], &gzip(&archive)[..100], &[b'x'; 2000]] {
        let machine = Machine::new();
        machine.write("a.tar", bytes);
        assert_problem!(machine.load("./a.tar"), Problem::Damaged(_));
    }
    assert_problem!(Machine::new().load("."), Problem::NotAnImage);
    assert_problem!(Machine::new().load("./missing"), Problem::Unreadable { .. });
}

#[test]
fn a_folder_cannot_name_a_file_outside_itself() {
    let machine = Machine::new();
    machine.write("outside", configuration(&[]).to_string());
    machine.write("oci/manifest.json", r#"[{"Config": "../outside"}]"#);
    assert_problem!(machine.load("./oci"), Problem::RefusedEntry { .. });

    std::os::unix::fs::symlink("../outside", machine.path("oci/link")).unwrap();
    machine.write("oci/manifest.json", r#"[{"Config": "link"}]"#);
    assert_problem!(machine.load("./oci"), Problem::MissingPart(_));
}
