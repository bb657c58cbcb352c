//! Describes machines by their files, and checks their names and remedies.

use super::{machine::Machine, remedies};

type File = (&'static str, &'static str);

const DOCKER: File = ("/.dockerenv", "");
const PODMAN: File = ("/run/.containerenv", "");
const ARM_KERNEL: File = ("/proc/sys/kernel/arch", "aarch64\n");
const WSL2: File = ("/proc/sys/kernel/osrelease", "5.15.167.4-microsoft-standard-WSL2\n");
const UBUNTU: File = ("/proc/sys/kernel/apparmor_restrict_unprivileged_userns", "1\n");

fn machine(architecture: &'static str, files: &[File]) -> Machine {
    Machine::from_files(architecture, &|path| Some(files.iter().find(|file| file.0 == path)?.1.to_owned()))
}

#[track_caller]
fn assert_has(text: impl ToString, part: &str) {
    let text = text.to_string();
    assert!(text.contains(part), "{text}");
}

#[test]
fn a_machine_without_a_limit_is_named_by_its_architecture() {
    assert_eq!(machine("x86_64", &[]).to_string(), "x86_64");
    assert_eq!(machine("aarch64", &[ARM_KERNEL, (UBUNTU.0, "0\n")]).to_string(), "aarch64");
    assert_eq!(machine("x86_64", &[("/proc/cpuinfo", "cpu family: 15\nmodel name: QEMU")]).to_string(), "x86_64");
}

#[test]
fn each_container_engine_gets_its_own_options() {
    let pod = ("/etc/hosts", "# Kubernetes-managed hosts file.\n");
    assert_has(remedies::for_namespaces(&machine("x86_64", &[DOCKER])), "systempaths=unconfined");
    assert_has(remedies::for_namespaces(&machine("x86_64", &[PODMAN])), "unmask=ALL");
    assert_has(remedies::for_namespaces(&machine("x86_64", &[DOCKER, pod])), "procMount");
}

#[test]
fn root_in_a_container_is_told_about_capabilities() {
    let root = ("/proc/self/status", "Name:\tferret\nUid:\t0\t0\t0\t0\n");
    assert_has(remedies::for_namespaces(&machine("x86_64", &[DOCKER, root])), "must not be root");
}

#[test]
fn ubuntu_gets_its_sysctl() {
    assert_eq!(
        remedies::for_namespaces(&machine("x86_64", &[UBUNTU])),
        "lift Ubuntu's limit on user namespaces: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0"
    );
}

#[test]
fn docker_on_ubuntu_needs_both_remedies() {
    let remedy = remedies::for_namespaces(&machine("x86_64", &[DOCKER, UBUNTU]));
    assert_has(&remedy, "seccomp=unconfined");
    assert_has(&remedy, "on the container's host: sudo sysctl");
}

#[test]
fn an_emulated_build_is_told_to_use_the_native_one() {
    let rosetta = ("/proc/self/maps", "800000000000-800000025000 r--p 00000000 00:23 2 /run/rosetta/rosetta\n");
    for (files, emulator) in [
        (vec![DOCKER, ("/proc/cpuinfo", "vendor_id\t: VirtualApple\n")], "Rosetta"),
        (vec![DOCKER, ARM_KERNEL, rosetta], "Rosetta"),
        (vec![DOCKER, ARM_KERNEL], "QEMU"),
        (vec![("/proc/cpuinfo", "CPU implementer\t: 0x61\n")], "QEMU"),
    ] {
        let emulated = machine("x86_64", &files);
        assert_has(&emulated, emulator);
        assert_has(remedies::for_tracing(&emulated), "without `--platform`");
    }
}

#[test]
fn wsl1_must_be_converted() {
    let wsl = machine("x86_64", &[(WSL2.0, "4.4.0-19041-Microsoft\n")]);
    assert_has(remedies::for_tracing(&wsl), "wsl --set-version");
}

#[test]
fn wsl2_needs_a_current_kernel_and_a_linux_file_system() {
    let wsl = machine("x86_64", &[WSL2]);
    assert_has(remedies::for_overlays(&wsl), "wsl --update");
    assert_has(remedies::for_snapshots(&wsl), "wsl --update");
    assert_has(remedies::for_image_cache(&wsl), "/mnt/c");
}

#[test]
fn docker_on_windows_gets_the_remedies_of_docker() {
    let desktop = machine("x86_64", &[DOCKER, WSL2]);
    assert_eq!(desktop.to_string(), "x86_64, in Docker, under WSL2");
    assert_has(remedies::for_namespaces(&desktop), "seccomp=unconfined");
    assert_has(remedies::for_image_cache(&desktop), "named volume");
}
