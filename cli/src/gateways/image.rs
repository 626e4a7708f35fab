//! `holdfast image`: creates, lists, resizes, deletes and releases disk images.

use anyhow::{Context as _, Result, ensure};
use clap::{Args, Subcommand};
use holdfast_client_fuse::options::MEMORY_BYTES_DEFAULT;
use holdfast_common::Owner;
use holdfast_control::{Address, ShortForm};
use holdfast_host::config::VolumePath;
use holdfast_host::gateways::nbd::connect;
use holdfast_nbd::{BlockSize, Image, ImageInfo, Session, Usage};
use serde_json::{Value, json};

use crate::common::admin::{AdminArgs, Administer};
use crate::common::location::{Location, PATH, PATH_OR_ALL};
use crate::common::output::{listing, parse_size, row, show_size};
use crate::common::place::look_up;
use crate::common::{confirm, lists};
use crate::identity::MountIdentity;

const IMAGE_HELP: &str = "\
An image is a sparse file in a volume; 'holdfast nbd serve' exports it as a block device.
The credential is found as for 'holdfast mount'.

Examples:
  holdfast image create demo/disk.img --size 10G
  holdfast image list demo
  holdfast image resize /mnt/demo/disk.img --size 20G
  holdfast image delete demo/disk.img";

const RELEASE_HELP: &str = "\
The server loses its unflushed writes, and fails all further requests. Its client must be restarted.
The next server refuses it on a Unix socket, but cannot recognize it over TCP: stop it first.

Examples:
  holdfast image release demo/disk.img";

#[derive(Args, Debug)]
pub(crate) struct ImageName {
    #[arg(help = PATH, value_name = "VOLUME/PATH", value_parser = Location::parser(ShortForm::VolumePath, VolumePath::of_image))]
    pub(crate) image: Location,
}

#[derive(Debug, Subcommand)]
#[command(after_help = IMAGE_HELP)]
pub(crate) enum ImageCommand {
    /// Create an empty image, and any missing directories
    Create {
        #[command(flatten)]
        name: ImageName,
        /// Size of the device, such as 10G; a multiple of the block size
        #[arg(long, value_parser = parse_size)]
        size: u64,
        /// Preferred request size and unit of trimming: 4K, 8K, 16K, 32K or 64K
        #[arg(long, value_name = "SIZE", default_value = "4K", value_parser = parse_block_size)]
        block_size: BlockSize,
    },
    /// List the images in a directory, and their servers
    List {
        #[arg(help = PATH_OR_ALL, value_name = "VOLUME[/PATH]", value_parser = Location::parser(ShortForm::VolumePath, VolumePath::parse))]
        path: Option<Location>,
    },
    /// Change the size of an image that is not exported for writing
    Resize {
        #[command(flatten)]
        name: ImageName,
        /// New size, such as 20G
        #[arg(long, value_parser = parse_size)]
        size: u64,
        /// Allow a smaller size, which discards the data beyond it
        #[arg(long)]
        shrink: bool,
    },
    /// Delete an image that is not exported for writing
    #[command(alias = "remove")]
    Delete {
        #[command(flatten)]
        name: ImageName,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
    /// Fence an image's server, or accept an unclean image, so that it can be exported again
    #[command(after_help = RELEASE_HELP)]
    Release {
        #[command(flatten)]
        name: ImageName,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
}

fn parse_block_size(text: &str) -> anyhow::Result<BlockSize> {
    Ok(BlockSize::new(parse_size(text)?)?)
}

pub(crate) async fn run(Administer { command, admin }: Administer<ImageCommand>) -> Result<()> {
    let (verb, at) = match &command {
        ImageCommand::Create { name, .. } => ("create", Some(&name.image)),
        ImageCommand::List { path } => ("list", path.as_ref()),
        ImageCommand::Resize { name, .. } => ("resize", Some(&name.image)),
        ImageCommand::Delete { name, .. } => ("delete", Some(&name.image)),
        ImageCommand::Release { name, .. } => ("release", Some(&name.image)),
    };
    lists::of(&admin, at, async |at| {
        let (volmgr, target) = resolve(&admin, at).await?;
        ensure!(verb == "list" || !target.path.is_empty(), "{target} is a volume's root, not an image");
        let identity = MountIdentity::find(None, &target.volume);
        let session = connect(&volmgr, &target, &identity, MEMORY_BYTES_DEFAULT, None, None).await?;
        let outcome = Box::pin(execute(&command, &session, &target)).await;
        session.close().await;
        outcome.map(|(text, value)| (value, text)).with_context(|| format!("cannot {verb} {target}"))
    })
    .await
}

/// The volume managers of an image, and its path. Only a path on a mount needs a session for that.
pub(crate) async fn resolve(admin: &AdminArgs, at: &Location) -> Result<(String, VolumePath)> {
    let (volmgr, volume, path) = match at.address()? {
        Address::Volume(it) => (it.volmgr.unwrap_or_else(|| admin.volmgr()), it.volume, it.path),
        Address::Local(_) => look_up(admin, at).await.map(|it| (it.volmgr, it.volume, it.path))?,
    };
    Ok((volmgr, VolumePath { volume, path: path.to_str().context("the path of an image must be UTF-8")?.to_owned() }))
}

/// Returns the output as text and as JSON.
async fn execute(command: &ImageCommand, session: &Session, target: &VolumePath) -> Result<(String, Value)> {
    let find = || Image::find(session, &target.path);
    match *command {
        ImageCommand::Create { size, block_size, .. } => {
            let owner = Owner { uid: nix::unistd::geteuid().as_raw(), gid: nix::unistd::getegid().as_raw() };
            let image = Image::create(session, &target.path, size, block_size, owner).await?;
            Ok((format!("created {target} ({})", show_size(size)), json_of(&image.info().await?)))
        }
        ImageCommand::List { .. } => {
            let images = Image::list(session, &target.path).await?;
            let text = listing(["NAME", "SIZE", "USED", "BLOCK SIZE", "STATE", "SERVER"], images.iter().map(row_of));
            Ok((text.trim_end().to_owned(), images.iter().map(json_of).collect()))
        }
        ImageCommand::Resize { size, shrink, .. } => {
            let image = find().await?;
            image.resize(size, shrink).await?;
            Ok((format!("resized {target} to {}", show_size(size)), json_of(&image.info().await?)))
        }
        ImageCommand::Delete { yes, .. } => {
            confirmed(session, target, yes, "This deletes the image and all its data.").await?.delete().await?;
            Ok((format!("deleted {target}"), json!({ "deleted": target.to_string() })))
        }
        ImageCommand::Release { yes, .. } => {
            let warning = "The image's NBD client must be stopped; its unflushed writes are lost.";
            confirmed(session, target, yes, warning).await?.release().await?;
            Ok((format!("released {target}"), json!({ "released": target.to_string() })))
        }
    }
}

/// Looks the image up after the question, because it may be replaced meanwhile.
async fn confirmed(session: &Session, target: &VolumePath, yes: bool, warning: &str) -> Result<Image> {
    ensure!(yes || confirm::is_typed(warning, target.file_name())?, "not confirmed");
    Ok(Image::find(session, &target.path).await?)
}

fn state_of(image: &ImageInfo) -> (&str, Option<&str>) {
    match &image.usage {
        Usage::Idle => ("idle", None),
        Usage::Exported(server) => ("exported", Some(server)),
        Usage::Unclean => ("unclean", None),
    }
}

fn row_of(image: &ImageInfo) -> Vec<String> {
    let [size, used, block] = [image.size_bytes, image.used_bytes, image.block_size.bytes().into()].map(show_size);
    let (state, server) = state_of(image);
    row![image.name.replace(char::is_control, "?"), size, used, block, state, server.unwrap_or("-")]
}

fn json_of(image: &ImageInfo) -> Value {
    let (state, server) = state_of(image);
    json!({
        "name": image.name, "size_bytes": image.size_bytes, "used_bytes": image.used_bytes,
        "block_size_bytes": image.block_size.bytes(), "state": state, "server": server,
    })
}
