//! A file system in memory. As root: `cargo run -p holdfast-fuse --example memory DIR`; `umount DIR` ends it.

mod memory;

fn main() -> std::io::Result<()> {
    let point = std::env::args_os().nth(1).ok_or_else(|| std::io::Error::other("name the directory to mount on"))?;
    memory::Memory::new().mount(point.as_ref())?.run()
}
