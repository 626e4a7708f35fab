//! Uses a volume without mounting it: `cargo run -p holdfast-client --example paths -- 127.0.0.1 demo [CREDENTIAL]`.

use holdfast_client::blob::Blobs;
use holdfast_client::{FileSystem, MountConfig};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [volmgr, volume, rest @ ..] = &arguments[..] else {
        return Err("usage: paths VOLMGR VOLUME [CREDENTIAL]".into());
    };
    let mut builder = FileSystem::builder(MountConfig::new(volmgr, volume)?);
    if let [credential] = rest {
        builder = builder.credential(credential);
    }
    let tree = builder.tree().await?;

    tree.create_dir_all("example/notes").await?;
    tree.write("example/notes/draft", "Hello\n").await?;
    tree.rename("example/notes/draft", "example/notes/hello.txt").await?;
    for entry in tree.read_dir("example/notes").await? {
        println!("found {}", entry.name.escape_ascii());
    }

    let (blobs, text) = (Blobs::from_iter([tree.clone()]), tree.read("example/notes/hello.txt").await?);
    let location = blobs.put(text.len() as u64, &text[..], None).await?;
    println!("{location} begins with {:?}", blobs.get(&location, 0, 5).await?.next_piece().await?);
    blobs.delete(&location).await?;

    Ok(tree.file_system().shutdown().await?)
}
