//! Compresses and encrypts the chunks and inline data of a mount, outside the core's lock.

use crate::core::effects::{Input, PackChunk};
use crate::runtime::{Runtime, compute};
use bytes::Bytes;
use holdfast_chunk::{SALT_BYTES, Seal, VolumeKey, open_inline, seal_inline};
use holdfast_common::{Random, random_bytes};
use holdfast_metrics::serial::Mutex;
use holdfast_metrics::{Layer, count_bytes};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Batch, Commit, Inline, MutateRequest, ReadResponse};

/// The key of an encrypted volume, and the source of salts.
pub(crate) struct Encryption {
    pub(crate) key: VolumeKey,
    /// Only in simulations. Real mounts ask the kernel for each salt, so that two copies of a virtual machine do not repeat one.
    pub(crate) seeded: Option<Mutex<Random>>,
}

impl Encryption {
    fn seal(&self) -> Seal {
        self.key.seal(self.salt())
    }

    fn salt(&self) -> [u8; SALT_BYTES] {
        match &self.seeded {
            Some(random) => random.lock().bytes(SALT_BYTES).try_into().expect("it has that length"),
            None => random_bytes().expect("the random source worked when the volume was mounted"),
        }
    }

    /// Seals the inline data of a request. The core has only plaintext, so each attempt gets a new salt.
    pub(crate) fn seal_request(&self, request: &mut MutateRequest) {
        let op = request.mutation.as_mut().and_then(|mutation| mutation.op.as_mut());
        if let Some(Op::Commit(Commit { files, .. }) | Op::Batch(Batch { files, .. })) = op {
            for inline in files.iter_mut().flat_map(|file| file.inline.iter_mut().chain(&mut file.more_inline)) {
                *inline = seal_inline(&inline.data, &self.key, self.salt());
            }
        }
    }

    /// Decrypts the inline data of a map. Data that is not authentic is removed, which leaves its chunk unreadable.
    pub(crate) fn open_response(&self, response: &mut ReadResponse) {
        for chunk in response.map.iter_mut().flat_map(|map| &mut map.chunks) {
            let sealed = chunk.inline.take().filter(|inline| inline.is_sealed);
            chunk.inline = sealed.and_then(|inline| open_inline(&inline, Some(&self.key))).map(Inline::of);
        }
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
