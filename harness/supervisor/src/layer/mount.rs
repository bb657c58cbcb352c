//! Builds the programs' root from a plan.

use std::{
    ffi::{OsStr, OsString},
    fs::{self, File},
    io,
    os::unix::{
        ffi::{OsStrExt, OsStringExt},
        fs::symlink,
    },
    path::{Path, PathBuf},
};

use super::{
    BYTES_MAX, Layer, Overlay, STORAGE, containers,
    plan::{Entry, Source, plan, read_mount_table},
};
use crate::{
    container::{Container, FILES},
    guest::{Batch, Caller, Sysno},
};

const SKELETON: &str = "/dev/shm/.ferret/layer/skeleton";
const NEW_ROOT: &str = "/dev/shm/.ferret/layer/root";

impl Layer {
    /// Gives `init` the new root. `fill` can add earlier changes to the upper folders, before they are mounted.
    ///
    /// After an error, `init` still has the machine's root.
    pub fn create(
        init: &Caller,
        has_user_namespace: bool,
        containers: &[Container],
        fill: impl FnOnce(&Self) -> io::Result<()>,
    ) -> io::Result<Self> {
        let mut layer = Self {
            init: init.clone(),
            has_user_namespace,
            overlays: Vec::new(),
            shared: Vec::new(),
            views: Vec::new(),
            mount_table: read_mount_table()?,
        };
        let entries = plan(&layer.mount_table);
        layer.mount_storage()?;
        layer.write_skeleton(&entries)?;
        containers::write_skeleton(&layer.reach(SKELETON), containers)?;

        layer.add_overlay(Path::new("/"), Path::new("/"))?;
        for entry in entries {
            match entry.source {
                Source::Overlay => layer.add_overlay(&entry.path, &entry.path)?,
                Source::Machine => layer.shared.push(entry.path),
                Source::Skeleton => {}
            }
        }
        for container in containers {
            layer.add_overlay(&Path::new(FILES).join(&container.name), &container.image)?;
        }

        fill(&layer)?;
        layer.mount_overlays()?;
        layer.enter_root()?;
        Ok(layer)
    }

    /// Makes an overlay forget the names that no program is using, so that it looks into its upper folder again.
    pub(super) fn drop_cached_names(&self, overlay: &Overlay) -> io::Result<()> {
        let mut batch = Batch::default();
        let target = batch.put_text(&overlay.folder);
        batch.require(Sysno::mount, &[0, target, 0, libc::MS_REMOUNT | libc::MS_NOATIME]);
        batch.run(&self.init).map(drop)
    }

    fn mount_storage(&self) -> io::Result<()> {
        fs::create_dir(self.reach(STORAGE))?;
        let mut batch = Batch::default();
        let args = mount_args(&mut batch, "tmpfs", STORAGE.as_ref(), format!("size={BYTES_MAX}").as_ref());
        batch.require(Sysno::mount, &args);
        batch.run(&self.init)?;

        fs::create_dir(self.reach(SKELETON))?;
        fs::create_dir(self.reach(NEW_ROOT))
    }

    fn write_skeleton(&self, entries: &[Entry]) -> io::Result<()> {
        for Entry { path, metadata, source } in entries {
            let copy = self.reach(below(SKELETON, path));
            if metadata.is_dir() {
                fs::create_dir(copy)?;
            } else if *source == Source::Machine {
                File::create(copy)?;
            } else if let Ok(target) = path.read_link() {
                symlink(target, copy)?;
            } else {
                ignore_removed(fs::copy(path, copy).map(drop))?;
            }
        }

        // Entries come before their folder, whose mode may forbid access to them.
        for Entry { path, metadata, source } in entries.iter().rev() {
            if *source == Source::Skeleton && !metadata.is_symlink() {
                ignore_removed(self.imitate(path, &self.reach(below(SKELETON, path))))?;
            }
        }
        Ok(())
    }

    fn add_overlay(&mut self, folder: &Path, original: &Path) -> io::Result<()> {
        let number = self.overlays.len();
        let upper = self.reach(format!("{STORAGE}/upper-{number}"));
        fs::create_dir(&upper)?;
        fs::create_dir(self.reach(format!("{STORAGE}/work-{number}")))?;
        self.overlays.push(Overlay { folder: folder.to_owned(), upper, original: original.to_owned() });
        Ok(())
    }

    /// A folder whose file system supports no overlay stays shared.
    fn mount_overlays(&mut self) -> io::Result<()> {
        let mut batch = Batch::default();
        let mut slots = Vec::new();
        for (number, Overlay { folder, upper, original }) in self.overlays.iter().enumerate() {
            ignore_removed(self.imitate(original, upper))?;
            let lower = if number == 0 { Path::new(SKELETON) } else { original };
            let args = mount_args(&mut batch, "overlay", &below(NEW_ROOT, folder), &overlay_options(lower, number));
            slots.push(batch.attempt(Sysno::mount, &args));
        }
        let results = batch.run(&self.init)?;
        results.of(slots[0])?;

        for (overlay, slot) in std::mem::take(&mut self.overlays).into_iter().zip(slots) {
            match results.of(slot) {
                Ok(_) => self.overlays.push(overlay),
                Err(_) => self.shared.push(overlay.folder),
            }
        }
        Ok(())
    }

    fn enter_root(&self) -> io::Result<()> {
        let mut batch = Batch::default();
        let root = batch.put_text(NEW_ROOT);
        // The new root lies below /dev, and must not be part of that mount.
        batch.require(Sysno::mount, &[0, root, 0, libc::MS_UNBINDABLE]);
        for path in &self.shared {
            let source = batch.put_text(path);
            let target = batch.put_text(below(NEW_ROOT, path));
            // Another program may have removed the entry.
            batch.attempt(Sysno::mount, &[source, target, 0, libc::MS_BIND | libc::MS_REC]);
        }
        batch.require(Sysno::mount, &[0, root, 0, libc::MS_PRIVATE]);
        batch.require(Sysno::chdir, &[root]);
        batch.run(&self.init)?;
        self.reach(below(NEW_ROOT, SKELETON.as_ref())).metadata()?;

        // A batch continues after a failure, so each of these has its own. See pivot_root(2) for the arguments.
        let mut batch = Batch::default();
        let here = batch.put_text(".");
        batch.require(Sysno::pivot_root, &[here, here]);
        batch.run(&self.init)?;

        let mut batch = Batch::default();
        let here = batch.put_text(".");
        batch.require(Sysno::umount2, &[here, libc::MNT_DETACH as u64]);
        batch.run(&self.init).map(drop)
    }
}

/// A snapshot reads every file, and that must not change its access time.
fn mount_args(batch: &mut Batch, kind: &str, target: &Path, options: &OsStr) -> [u64; 5] {
    let kind = batch.put_text(kind);
    [kind, batch.put_text(target), kind, libc::MS_NOATIME, batch.put_text(options)]
}

fn overlay_options(lower: &Path, number: usize) -> OsString {
    let folders = format!("upperdir={STORAGE}/upper-{number},workdir={STORAGE}/work-{number}");
    let mut options = format!("userxattr,index=off,xino=off,{folders},lowerdir=").into_bytes();
    for byte in lower.as_os_str().as_bytes() {
        if b",:\\".contains(byte) {
            options.push(b'\\');
        }
        options.push(*byte);
    }
    OsString::from_vec(options)
}

pub(super) fn below(root: impl AsRef<Path>, path: &Path) -> PathBuf {
    root.as_ref().join(path.strip_prefix("/").unwrap_or(path))
}

/// Other programs of the machine can remove an entry after it was planned.
fn ignore_removed(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}
