//! Chooses the remedy for a kernel feature that this kind of machine refuses.

use ferret_virtual_time::ALLOW_OVERLAYS;

use super::machine::{Container, Machine, NamespaceLimit, Wsl};

const DOCKER_OPTIONS: &str =
    "--security-opt seccomp=unconfined --security-opt apparmor=unconfined --security-opt systempaths=unconfined";
const PODMAN_OPTIONS: &str = "--security-opt seccomp=unconfined --security-opt apparmor=unconfined \
    --security-opt unmask=ALL --security-opt label=disable";
const UPDATE_WSL: &str = "update the kernel of WSL2: run `wsl --update` and `wsl --shutdown` in Windows";

/// The remedy if no program can run under the supervisor.
pub(super) fn for_tracing(machine: &Machine) -> String {
    let remedy = if machine.emulator.is_some() {
        "use the build of Ferret for the real processor, which is arm64 on Apple Silicon. Rosetta and QEMU's user mode \
         cannot trace programs. In Docker, build and run the image without `--platform` and DOCKER_DEFAULT_PLATFORM"
            .to_owned()
    } else if machine.wsl == Some(Wsl::One) {
        "convert this distribution to WSL2: run `wsl --set-version NAME 2` in Windows".to_owned()
    } else {
        let mut steps = Vec::from_iter(container_options(machine));
        steps.push("allow ptrace and seccomp: kernel.yama.ptrace_scope must be 0 or 1, with no debugger".to_owned());
        steps.join("\n")
    };
    format!("{remedy}\n`ferret live` tests your processes without virtual time")
}

/// The remedy if namespaces or mounts are refused. Each line is one step.
pub(crate) fn for_namespaces(machine: &Machine) -> String {
    let mut steps = Vec::from_iter(container_options(machine));
    let place = if machine.container.is_some() { " on the container's host" } else { "" };
    for NamespaceLimit { description, sysctl, allowing_value, .. } in &machine.namespace_limits {
        steps.push(format!("lift {description}{place}: sudo sysctl -w {sysctl}={allowing_value}"));
    }

    if !steps.is_empty() {
        return steps.join("\n");
    }
    if machine.wsl.is_some() {
        return UPDATE_WSL.to_owned();
    }
    "allow user, pid, mount and IPC namespaces. Check the limits in /proc/sys/user, and any sandbox around Ferret, \
     such as Docker or a systemd unit"
        .to_owned()
}

/// The remedy if namespaces work, and overlay mounts do not.
pub(crate) fn for_overlays(machine: &Machine) -> String {
    for_kernel(machine, ALLOW_OVERLAYS)
}

/// The remedy if namespaces work, and snapshots do not.
pub(super) fn for_snapshots(machine: &Machine) -> String {
    for_kernel(machine, "use a kernel with CONFIG_CHECKPOINT_RESTORE, and run `sudo modprobe unix_diag`")
}

/// The remedy if namespaces work, and replay may still be inexact.
pub(super) fn for_replay(machine: &Machine) -> String {
    for_kernel(machine, "use Linux 6.12 or later, with no seccomp filter around Ferret")
}

/// A container can refuse a feature that the kernel has, so its options come first.
fn for_kernel(machine: &Machine, on_linux: &str) -> String {
    let kernel = if machine.wsl.is_some() { UPDATE_WSL } else { on_linux };
    match container_options(machine) {
        Some(options) => format!("{options}\nif it has those, then on its host, {kernel}"),
        None => kernel.to_owned(),
    }
}

/// The remedy if the cache cannot hold images.
pub(super) fn for_image_cache(machine: &Machine) -> &'static str {
    if machine.container.is_some() {
        "set FERRET_IMAGES to a folder of this user in a named volume. For Ferret's image, add `-v ferret:/cache`"
    } else if machine.wsl.is_some() {
        "set FERRET_IMAGES to a folder in your Linux home, and not on a Windows drive such as /mnt/c"
    } else {
        "set FERRET_IMAGES to a folder of your own on a local file system, such as ext4, XFS or Btrfs"
    }
}

fn container_options(machine: &Machine) -> Option<String> {
    let options = match machine.container? {
        Container::Docker => DOCKER_OPTIONS,
        Container::Podman => PODMAN_OPTIONS,
        Container::Kubernetes => {
            let remedy = "give the pod `hostUsers: false`, and the container `procMount: Unmasked` and the seccomp and \
                          AppArmor profile `Unconfined`";
            return Some(remedy.to_owned());
        }
    };

    // Without CAP_SETFCAP, root cannot map its id into a user namespace.
    let user = if machine.is_root { ". With `--cap-drop ALL`, its user must not be root" } else { "" };
    Some(format!("start the container with `{options}`{user}"))
}
