//! Fetches the key of an encrypted volume. A mount does so once: the key never changes.

use crate::Error;
use crate::network::VOLMGR_TIMEOUT;
use holdfast_chunk::VolumeKey;
use holdfast_control::Volmgrs;
use holdfast_proto::control::Volume;
use holdfast_proto::security::VolumeKeyRequest;
use holdfast_proto::security::security_client::SecurityClient;

/// `None` if the volume is not encrypted.
pub(crate) async fn fetch(volmgrs: &Volmgrs, volume: &Volume) -> Result<Option<VolumeKey>, Error> {
    if !volume.storage.as_ref().is_some_and(|storage| storage.is_encrypted) {
        return Ok(None);
    }
    let channel = volmgrs.patient(VOLMGR_TIMEOUT).await.map_err(|error| Error::Mount(error.to_string()))?;
    let response = SecurityClient::new(channel).get_volume_key(VolumeKeyRequest { volume: volume.volume }).await;
    let key = VolumeKey::new(response.map_err(|status| Error::Mount(status.message().to_owned()))?.into_inner());
    key.map(Some).ok_or_else(|| Error::Mount("the volume manager returned an invalid volume key".to_owned()))
}
