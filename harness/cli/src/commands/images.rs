//! `ferret images`: lists, fills and prunes the cache of container images.

use std::io::{self, Write};

use clap::{Args, Subcommand};
use ferret_app::images::{Listed, Prune, Pruned, Store};
use ferret_record::size;

use crate::{
    error::CommandResult,
    exit_status::Exit,
    runner::interrupt::Interrupt,
    terminal::{image_progress::with_image_progress, streams::Streams},
};

const EXAMPLES: &str = "\
Examples:
  ferret images list
  ferret images add postgres:17
      Downloads the current image of this tag.
  ferret images add ./api.tar --tag shop-api
      Imports an archive, so that `image = \"shop-api\"` works without Docker or Podman.
  ferret images prune
      Removes the images that no name refers to, such as earlier builds.

A run looks for an image in Docker, in Podman, in this cache, and then in its registry.
FERRET_IMAGES sets the folder of the cache. FERRET_IMAGE_PULL=never forbids downloads.

Exit codes: 0 done · 2 an image or the cache cannot be used · 5 interrupted.";

/// List, add or remove the container images in Ferret's cache
#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES, after_help = "See `ferret images --help` for examples.")]
pub(crate) struct ImagesArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List the images in the cache
    List,
    /// Download an image again, or import an archive or an OCI folder
    Add {
        /// A name such as postgres:17, or a path that begins with . or /
        #[arg(value_name = "NAME-OR-PATH")]
        source: String,
        /// Store the image under this name instead of its own
        #[arg(long, value_name = "NAME")]
        tag: Option<String>,
    },
    /// Remove images from the cache
    Prune {
        /// Names or ids [default: the images without a name]
        #[arg(value_name = "NAME")]
        names: Vec<String>,
        /// Remove every image that is not in use
        #[arg(long, conflicts_with = "names")]
        all: bool,
    },
}

pub(crate) fn images(args: &ImagesArgs, interrupt: &Interrupt, streams: &mut Streams<'_>) -> CommandResult {
    let interrupt = interrupt.clone();
    let store = Store::of_user()?.interrupted_by(move || interrupt.asked());

    match &args.action {
        Action::List => print_list(&store.list()?, streams.out)?,
        Action::Add { source, tag } => {
            let source = as_image_name(source);
            for image in with_image_progress(streams, |progress| store.add(&source, tag.as_deref(), progress))? {
                writeln!(streams.out, "added {}  {}", short_id(&image.id), image.name)?;
            }
        }
        Action::Prune { names, all } => {
            let selection = match names.as_slice() {
                [] if *all => Prune::All,
                [] => Prune::Unnamed,
                names => Prune::Named(names),
            };
            let pruned = with_image_progress(streams, |progress| store.prune(selection, progress))?;
            print_pruned(&pruned, streams.out)?;
        }
    }
    Ok(Exit::Pass)
}

/// `api.tar` is also a valid reference, but the user does not mean a repository on Docker Hub.
fn as_image_name(source: &str) -> String {
    let path = source.split(':').next().unwrap_or_default();
    let is_archive = [".tar", ".tar.gz", ".tgz", ".tar.zst"].iter().any(|ending| path.ends_with(ending));
    let is_layout = std::path::Path::new(path).join("oci-layout").is_file();
    if (is_archive || is_layout) && !source.starts_with(['.', '/']) { format!("./{source}") } else { source.to_owned() }
}

fn print_list(images: &[Listed], out: &mut dyn Write) -> io::Result<()> {
    if images.is_empty() {
        return writeln!(out, "The cache has no images.");
    }

    writeln!(out, "{:12}  {:>10}  NAMES", "ID", "SIZE")?;
    for image in images {
        writeln!(out, "{}  {:>10}  {}", short_id(&image.id), size(image.bytes), names_of(image))?;
    }
    Ok(())
}

fn print_pruned(pruned: &Pruned, out: &mut dyn Write) -> io::Result<()> {
    for image in &pruned.removed {
        writeln!(out, "removed {}  {}", short_id(&image.id), names_of(image))?;
    }
    for image in &pruned.in_use {
        writeln!(out, "kept {}  {}: another command is using it", short_id(&image.id), names_of(image))?;
    }
    if pruned.removed.is_empty() {
        writeln!(out, "No image was removed.")?;
    }
    Ok(())
}

fn names_of(image: &Listed) -> String {
    if image.names.is_empty() { "(no name)".to_owned() } else { image.names.join(", ") }
}

fn short_id(id: &str) -> &str {
    &id.trim_start_matches("sha256:")[..12]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_an_archive_is_a_path() {
        assert_eq!(as_image_name("out/api.tar:api:1"), "./out/api.tar:api:1");
        assert_eq!(as_image_name("/api.tar"), "/api.tar");
        assert_eq!(as_image_name("postgres:17"), "postgres:17");
    }
}
