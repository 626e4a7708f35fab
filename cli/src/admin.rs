//! The volume managers, as commands ask them.

pub(crate) mod survey;

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use holdfast_control::{Patient, Volmgrs};
use holdfast_proto::control::admin_client::AdminClient;
use holdfast_proto::control::{Cluster, ListVolumesRequest, ShowClusterRequest, ShowVolumeRequest, Volume};

/// Longest wait for an answer: creating a volume may take 20 s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Longest answer: a list has some 300 bytes of each volume.
const ANSWER_BYTES_MAX: usize = 256 << 20;

/// The volume managers, as commands ask them.
pub(crate) type Admin = AdminClient<Patient>;

/// Connects to the first volume manager that answers.
pub(crate) async fn connect(addresses: &str) -> Result<Admin> {
    let channel = addresses.parse::<Volmgrs>()?.patient(REQUEST_TIMEOUT).await;
    Ok(AdminClient::new(
        channel.map_err(|why| anyhow!("{why}: is 'holdfast up' running, or is it elsewhere (--volmgr)?"))?,
    )
    .max_decoding_message_size(ANSWER_BYTES_MAX))
}

/// Refusal of a volume manager, as a sentence.
pub(crate) fn refused(status: &tonic::Status) -> anyhow::Error {
    match status.message() {
        "" => anyhow!("the volume manager refuses: {}", status.code().description()),
        message => anyhow!("{message}"),
    }
}

/// The cluster and its nodes.
pub(crate) async fn cluster_of(admin: &mut Admin) -> Result<Cluster> {
    Ok(admin.show_cluster(ShowClusterRequest {}).await.map_err(|status| refused(&status))?.into_inner())
}

/// All volumes.
pub(crate) async fn volumes_of(admin: &mut Admin) -> Result<Vec<Volume>> {
    Ok(admin.list_volumes(ListVolumesRequest {}).await.map_err(|status| refused(&status))?.into_inner().volumes)
}

/// A volume by its name.
pub(crate) async fn volume_of(admin: &mut Admin, name: &str) -> Result<Volume> {
    let request = ShowVolumeRequest { name: name.to_owned(), ..ShowVolumeRequest::default() };
    Ok(admin.show_volume(request).await.map_err(|status| refused(&status))?.into_inner())
}

/// Looks at something that is waited for, a second apart. They go on while the volume manager is started anew.
#[derive(Default)]
pub(crate) struct Looks {
    has_looked: bool,
}

impl Looks {
    const PAUSE: Duration = Duration::from_secs(1);
    /// Longest silence of the volume manager.
    const SILENCE_MAX: Duration = Duration::from_secs(120);

    /// The next answer.
    pub(crate) async fn next<T>(&mut self, mut look: impl AsyncFnMut() -> Result<T>) -> Result<T> {
        let since = Instant::now();
        loop {
            if std::mem::replace(&mut self.has_looked, true) {
                tokio::time::sleep(Self::PAUSE).await;
            }
            match look().await {
                Err(_) if since.elapsed() < Self::SILENCE_MAX => {}
                answer => return answer,
            }
        }
    }
}
