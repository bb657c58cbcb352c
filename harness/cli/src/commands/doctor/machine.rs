//! Recognises the kind of machine: a container, WSL, an emulator, and settings that refuse user namespaces.
//!
//! These facts only choose a remedy. The probes decide whether a feature works.

use std::{env, fmt, fs};

pub(crate) struct Machine {
    /// The architecture of this build. Under an emulator, the kernel has another.
    architecture: &'static str,
    pub emulator: Option<Emulator>,
    pub container: Option<Container>,
    pub wsl: Option<Wsl>,
    pub is_root: bool,
    pub namespace_limits: Vec<NamespaceLimit>,
}

#[derive(Clone, Copy)]
pub(crate) enum Emulator {
    Rosetta,
    /// QEMU's user mode hides its name, so any other emulator also counts as QEMU.
    Qemu,
}

#[derive(Clone, Copy)]
pub(crate) enum Container {
    Docker,
    Podman,
    Kubernetes,
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Wsl {
    /// Translates system calls, and has no Linux kernel.
    One,
    Two,
}

/// A setting of the kernel that refuses namespaces to ordinary users.
#[derive(Clone, Copy)]
pub(crate) struct NamespaceLimit {
    pub description: &'static str,
    pub sysctl: &'static str,
    refusing_value: &'static str,
    pub allowing_value: &'static str,
}

const NAMESPACE_LIMITS: [NamespaceLimit; 5] = [
    NamespaceLimit {
        description: "Ubuntu's limit on user namespaces",
        sysctl: "kernel.apparmor_restrict_unprivileged_userns",
        refusing_value: "1",
        allowing_value: "0",
    },
    NamespaceLimit {
        description: "the limit of user namespaces to root",
        sysctl: "kernel.unprivileged_userns_clone",
        refusing_value: "0",
        allowing_value: "1",
    },
    NamespaceLimit {
        description: "the limit of 0 user namespaces",
        sysctl: "user.max_user_namespaces",
        refusing_value: "0",
        allowing_value: "15000",
    },
    NamespaceLimit {
        description: "the limit of 0 pid namespaces",
        sysctl: "user.max_pid_namespaces",
        refusing_value: "0",
        allowing_value: "15000",
    },
    NamespaceLimit {
        description: "the limit of 0 mount namespaces",
        sysctl: "user.max_mnt_namespaces",
        refusing_value: "0",
        allowing_value: "15000",
    },
];

/// Returns the text of a file, or `None` if it cannot be read.
type ReadFile<'a> = &'a dyn Fn(&str) -> Option<String>;

impl Machine {
    pub fn detect() -> Self {
        Self::from_files(env::consts::ARCH, &|path| Some(String::from_utf8_lossy(&fs::read(path).ok()?).into_owned()))
    }

    pub fn from_files(architecture: &'static str, read: ReadFile<'_>) -> Self {
        let namespace_limits = NAMESPACE_LIMITS
            .into_iter()
            .filter(|limit| sysctl(limit.sysctl, read).as_deref() == Some(limit.refusing_value))
            .collect();

        Self {
            architecture,
            emulator: find_emulator(architecture, read),
            container: find_container(read),
            wsl: find_wsl(read),
            is_root: read("/proc/self/status").is_some_and(|status| status.contains("\nUid:\t0\t")),
            namespace_limits,
        }
    }
}

impl fmt::Display for Machine {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let emulator = self.emulator.map(|emulator| match emulator {
            Emulator::Rosetta => "emulated by Rosetta",
            Emulator::Qemu => "emulated by QEMU or a similar program",
        });
        let container = self.container.map(|container| match container {
            Container::Docker => "in Docker",
            Container::Podman => "in Podman",
            Container::Kubernetes => "in Kubernetes",
        });
        let wsl = self.wsl.map(|wsl| match wsl {
            Wsl::One => "under WSL1",
            Wsl::Two => "under WSL2",
        });

        formatter.write_str(self.architecture)?;
        for part in [emulator, container, wsl].into_iter().flatten() {
            write!(formatter, ", {part}")?;
        }
        self.namespace_limits.iter().try_for_each(|limit| write!(formatter, ", with {}", limit.description))
    }
}

fn find_emulator(architecture: &str, read: ReadFile<'_>) -> Option<Emulator> {
    let processor = read("/proc/cpuinfo").unwrap_or_default();
    if processor.contains("VirtualApple") {
        return Some(Emulator::Rosetta);
    }

    // An emulator changes the result of `uname`, but not this sysctl. Older kernels lack it.
    let kernel = sysctl("kernel.arch", read);
    let real_architecture = match kernel.as_deref() {
        Some(name @ ("x86_64" | "aarch64")) => name,
        None if processor.contains("CPU implementer") => "aarch64",
        None if processor.contains("cpu family") => "x86_64",
        _ => return None,
    };
    if real_architecture == architecture {
        return None;
    }

    let mappings = read("/proc/self/maps").unwrap_or_default();
    let has_rosetta = mappings.lines().any(|line| line.ends_with("/rosetta"));
    Some(if has_rosetta { Emulator::Rosetta } else { Emulator::Qemu })
}

fn find_container(read: ReadFile<'_>) -> Option<Container> {
    // A pod can also have the marker file of its engine, but the user cannot pass options to that engine.
    if read("/etc/hosts").is_some_and(|hosts| hosts.starts_with("# Kubernetes-managed")) {
        return Some(Container::Kubernetes);
    }
    if read("/run/.containerenv").is_some() {
        return Some(Container::Podman);
    }
    read("/.dockerenv").map(|_| Container::Docker)
}

fn find_wsl(read: ReadFile<'_>) -> Option<Wsl> {
    let release = sysctl("kernel.osrelease", read)?;
    if release.ends_with("-Microsoft") {
        Some(Wsl::One)
    } else if release.contains("microsoft-standard") || release.contains("WSL2") {
        Some(Wsl::Two)
    } else {
        None
    }
}

fn sysctl(name: &str, read: ReadFile<'_>) -> Option<String> {
    Some(read(&format!("/proc/sys/{}", name.replace('.', "/")))?.trim().to_owned())
}
