//! Builds the root folder of each [container](crate::container), once the overlays are mounted.
//!
//! A volume is a folder in the overlay of one of its containers. It then begins with that image's files and owners, as
//! in Docker, and needs no copy.

use std::{
    fs::{self, File, Permissions},
    io::{self, Write},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    rc::Rc,
    time::UNIX_EPOCH,
};

use super::{Layer, mount::below};
use crate::{
    container::{
        Container, FILES, Mount, MountPoint, MountSource, Ownership, ROOTS, TMPFS, View, container_path, is_in_tmpfs,
        machine,
    },
    files::{LastLink, Root},
    guest::{Batch, Sysno},
};

/// The containers' `/sys`.
const SYSTEM: &str = "/.containers/sys";

/// Adds the containers' mount points to the skeleton, which the supervisor reaches at `skeleton`.
pub(super) fn write_skeleton(skeleton: &Path, containers: &[Container]) -> io::Result<()> {
    if containers.is_empty() {
        return Ok(());
    }

    for container in containers {
        for parent in [FILES, ROOTS] {
            create_folder(&below(skeleton, parent.as_ref()).join(&container.name))?;
        }
    }
    machine::CPU_LISTS.iter().try_for_each(|list| create_file(&below(skeleton, SYSTEM.as_ref()).join(list), "0\n"))
}

impl Layer {
    /// The copy of a snapshot already has the containers' files, so `is_new` is false for it.
    pub fn mount_containers(&mut self, containers: &[Container], is_new: bool) -> io::Result<()> {
        // The layer cannot replace a mounted entry or its folders. If this fails, so does a program's own change.
        for mount in containers.iter().flat_map(|container| &container.mounts) {
            if let MountSource::Machine(path) = &mount.source
                && self.covers(path)
            {
                path.ancestors().for_each(|folder| _ = self.prepare_folder(folder));
                if !mount.is_read_only {
                    let _ = self.prepare_file(path);
                }
            }
        }

        for container in containers {
            let in_context = |error| io::Error::other(format!("the container of {}: {error}", container.name));
            let view = self.mount_container(container, containers).map_err(in_context)?;
            if is_new {
                self.add_files(&view).map_err(in_context)?;
            }
            self.views.push(Rc::new(view));
        }
        Ok(())
    }

    pub fn views(&self) -> &[Rc<View>] {
        &self.views
    }

    pub fn view(&self, name: &str) -> Option<&Rc<View>> {
        self.views.iter().find(|view| view.container.name == name)
    }

    /// Translates a mounted path of any container.
    pub fn path_of_run(&self, mounted: PathBuf) -> PathBuf {
        self.views.iter().find_map(|view| Some(view.path_of_run(&view.inner_path(&mounted)?))).unwrap_or(mounted)
    }

    /// Returns `None` unless `path` is in the overlay of a container.
    pub fn owner_in_image(&self, path: &Path) -> Option<Ownership> {
        let (name, inner) = container_path(path)?;
        Some(self.view(name)?.container.owners.get(&inner).copied().unwrap_or_default())
    }

    /// Returns false for the files that a container loses at a restart, and for those that only a server's has.
    pub fn may_hold_data(&self, path: &Path) -> bool {
        if container_path(path).is_none() {
            return true;
        }

        !is_in_tmpfs(path) && self.views.iter().any(|view| !view.container.is_server && view.find(path).is_some())
    }

    /// Empties the container's tmpfs mounts, except for the mount points and the files that the caller has put there.
    pub fn empty_tmpfs(&self, view: &View) -> io::Result<()> {
        let files = view.container.files.keys().map(|file| view.root.resolve(file, LastLink::Follow));
        let kept = Vec::from_iter(view.mounts.iter().map(|mount| mount.target.clone()).chain(files));

        let of_tmpfs = view.mounts.iter().filter(|mount| is_in_tmpfs(&mount.source));
        let mut folders = Vec::from_iter(of_tmpfs.map(|mount| mount.target.clone()));
        while let Some(folder) = folders.pop() {
            for entry in fs::read_dir(self.reach(view.path_of_run(&folder)))? {
                let entry = entry?;
                let inner = folder.join(entry.file_name());
                if kept.contains(&inner) {
                    continue;
                }

                if !entry.file_type()?.is_dir() {
                    fs::remove_file(entry.path())?;
                } else if kept.iter().any(|path| path.starts_with(&inner)) {
                    folders.push(inner);
                } else {
                    fs::remove_dir_all(entry.path())?;
                }
            }
        }
        Ok(())
    }

    fn mount_container(&self, container: &Container, all: &[Container]) -> io::Result<View> {
        let files = Path::new(FILES).join(&container.name);
        let mounted_root = Path::new(ROOTS).join(&container.name);
        if !self.covers(&files) {
            let cache = container.image.display();
            return Err(io::Error::other(format!("{cache} is on a file system that supports no overlay")));
        }

        self.bind(&files, &mounted_root, false)?;
        let mut view = View {
            container: container.clone(),
            init: self.init.pid,
            root: Root::at(self.reach(&mounted_root))?,
            mounted_root,
            mounts: vec![MountPoint { target: "/".into(), source: files }],
        };

        // A mount would hide an earlier one below it.
        let mut mounts = Vec::from_iter(&container.mounts);
        mounts.sort_by_key(|mount| &mount.target);
        for (number, Mount { source, target, is_read_only }) in mounts.into_iter().enumerate() {
            let source = match source {
                MountSource::Machine(path) => path.clone(),
                MountSource::Volume(_) => self.create_volume(source, all)?,
                MountSource::Tmpfs => {
                    let folder = below(&view.mounts[0].source, TMPFS.as_ref()).join(number.to_string());
                    let reached = self.reach_for_creation(&folder)?;
                    create_folder(&reached)?;
                    fs::set_permissions(reached, Permissions::from_mode(0o1777))?;
                    folder
                }
            };
            let mounted = self.add_mount(&mut view, source, target, *is_read_only);
            mounted.map_err(|error| io::Error::other(format!("cannot mount {}: {error}", target.display())))?;
        }

        for (source, target) in [(SYSTEM, "/sys"), ("/dev", "/dev"), ("/proc", "/proc")] {
            self.add_mount(&mut view, source.into(), target.as_ref(), source == SYSTEM)?;
        }
        Ok(view)
    }

    fn add_mount(&self, view: &mut View, source: PathBuf, target: &Path, is_read_only: bool) -> io::Result<()> {
        let target = view.root.resolve(target, LastLink::Follow);
        let point = view.path_of_run(&target);
        if self.reach(&point).symlink_metadata().is_err() {
            let reached = self.reach_for_creation(&point)?;
            if self.reach(&source).is_dir() { create_folder(&reached)? } else { create_file(&reached, "")? }
        }

        self.bind(&source, &below(&view.mounted_root, &target), is_read_only)?;
        view.mounts.push(MountPoint { target, source });
        Ok(())
    }

    /// Returns the folder of a volume. An image with files at the target comes first, and then one with the folder.
    fn create_volume(&self, volume: &MountSource, containers: &[Container]) -> io::Result<PathBuf> {
        let mut candidates = Vec::new();
        for container in containers {
            for mount in container.mounts.iter().filter(|mount| mount.source == *volume) {
                let image = Root::at(container.image.clone())?;
                let inner = image.resolve(&mount.target, LastLink::Follow);
                let rank = fs::read_dir(image.reach(&inner)).map_or(2, |mut files| u8::from(files.next().is_none()));
                // Reports name the files after that container.
                let is_guest = mount.is_read_only || container.is_server;
                candidates.push((rank, is_guest, below(Path::new(FILES).join(&container.name), &inner)));
            }
        }

        let (.., folder) = candidates.into_iter().min().expect("a container has mounted the volume");
        create_folder(&self.reach_for_creation(&folder)?).map(|()| folder)
    }

    fn add_files(&self, view: &View) -> io::Result<()> {
        let locate = |inner| view.path_of_run(&view.root.resolve(inner, LastLink::Follow));
        for (inner, text) in &view.container.files {
            if view.container.mounts.iter().all(|mount| mount.target != *inner) {
                create_file(&self.reach_for_creation(&locate(inner))?, text)?;
            }
        }

        let folder = locate(&view.container.folder);
        if self.reach(&folder).is_dir() { Ok(()) } else { create_folder(&self.reach_for_creation(&folder)?) }
    }

    /// Returns the supervisor's path for a new entry. No link of an image may lead that to the machine's files.
    fn reach_for_creation(&self, path: &Path) -> io::Result<PathBuf> {
        let has_link = path.ancestors().any(|step| step.parent().is_some() && self.reach(step).is_symlink());
        if has_link || !self.covers(path) {
            return Err(io::Error::other(format!("{} cannot be created in the run's own files", path.display())));
        }

        if let Some(folder) = path.ancestors().find(|folder| self.reach(folder).is_dir()) {
            self.prepare_folder(folder)?;
        }
        Ok(self.reach(path))
    }

    fn bind(&self, source: &Path, target: &Path, is_read_only: bool) -> io::Result<()> {
        let mut batch = Batch::default();
        let source = batch.put_text(source);
        let target = batch.put_text(target);
        batch.require(Sysno::mount, &[source, target, 0, libc::MS_BIND | libc::MS_REC]);
        if is_read_only {
            // This fails for a mount of the machine, which the layer has left alone because it cannot be written.
            batch.attempt(Sysno::mount, &[0, target, 0, libc::MS_BIND | libc::MS_REMOUNT | libc::MS_RDONLY]);
        }
        batch.run(&self.init).map(drop)
    }
}

/// Like [`fs::create_dir_all`], whatever the umask is.
fn create_folder(folder: &Path) -> io::Result<()> {
    let missing = Vec::from_iter(folder.ancestors().take_while(|folder| !folder.is_dir()));
    for folder in missing.into_iter().rev() {
        fs::create_dir(folder)?;
        fs::set_permissions(folder, Permissions::from_mode(0o755))?;
    }
    Ok(())
}

/// The file's time and mode are the same in every run.
fn create_file(path: &Path, text: &str) -> io::Result<()> {
    create_folder(path.parent().unwrap_or(path))?;
    let mut file = File::create(path)?;
    file.write_all(text.as_bytes())?;
    file.set_permissions(Permissions::from_mode(if text.starts_with("#!") { 0o755 } else { 0o644 }))?;
    file.set_modified(UNIX_EPOCH)
}
