//! Compresses and encrypts the chunks of a mount, outside the core's lock.

use crate::core::effects::{Input, PackChunk};
use crate::runtime::{Runtime, compute};
use bytes::Bytes;
use holdfast_chunk::{SALT_BYTES, Seal, VolumeKey};
use holdfast_common::{Random, random_bytes};
use holdfast_metrics::{Layer, count_bytes};
use parking_lot::Mutex;

/// The key of an encrypted volume, and the source of salts.
pub(crate) struct Encryption {
    pub(crate) key: VolumeKey,
    /// Only in simulations. Real mounts ask the kernel for each salt, so that two copies of a virtual machine do not repeat one.
    pub(crate) seeded: Option<Mutex<Random>>,
}

impl Encryption {
    fn seal(&self) -> Seal {
        self.key.seal(match &self.seeded {
            Some(random) => random.lock().bytes(SALT_BYTES).try_into().expect("it has that length"),
            None => random_bytes().expect("the random source worked when the volume was mounted"),
        })
    }
}

/// The input that answers the effect. `None` if the runtime shuts down.
pub(crate) async fn pack(runtime: &dyn Runtime, encryption: Option<&Encryption>, chunk: PackChunk) -> Option<Input> {
    let PackChunk { write, pieces, compression } = chunk;
    let (seal, plain_bytes) = (encryption.map(Encryption::seal), pieces.iter().map(Bytes::len).sum());
    let pack = move || crate::vital::call(|| holdfast_chunk::pack(&pieces, compression, seal.as_ref()));
    let packed = compute(runtime, plain_bytes, pack).await?;
    count_bytes(Layer::Shards, "encoder_input", plain_bytes);
    count_bytes(Layer::Shards, "encoder_output", packed.length_bytes as usize);
    Some(Input::Packed { write, packed })
}
