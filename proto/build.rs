//! Compiles the schemas without a system protoc.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=schema");
    let mut files: Vec<_> = std::fs::read_dir("schema")?.flatten().map(|entry| entry.file_name()).collect();
    files.retain(|name| name.as_encoded_bytes().ends_with(b".proto"));
    files.sort();
    let descriptors = protox::compile(files, ["schema"])?;
    let secrets = [
        ".holdfast.security.AccessKey",
        ".holdfast.security.AuthorityKey",
        ".holdfast.security.Definition",
        ".holdfast.security.EnrollRequest",
        ".holdfast.security.LogInRequest",
        ".holdfast.security.OidcClient",
        ".holdfast.security.RelayLoginRequest",
        ".holdfast.security.RelayLoginResponse",
        ".holdfast.storage.Secret",
        ".holdfast.store.Key",
    ];
    tonic_prost_build::configure()
        .bytes(".")
        .btree_map(".holdfast.cluster")
        .boxed(".holdfast.meta.ReadRequest.op.watch")
        .boxed(".holdfast.meta.ReadRequest.prefetch")
        .boxed(".holdfast.meta.ReadResponse.report")
        .boxed(".holdfast.meta.ReadResponse.roster")
        .boxed(".holdfast.meta.KeepAlive.cache")
        .boxed(".holdfast.meta.SessionInfo.cache")
        .boxed(".holdfast.volume.Policy.replica")
        .boxed(".holdfast.volume.Policy.rates")
        .boxed(".holdfast.volume.Policy.backups")
        .boxed(".holdfast.control.Volume.backups")
        .boxed(".holdfast.control.TableReport.backups")
        .boxed(".holdfast.lease.Watch.rates")
        .boxed(".holdfast.control.Volume.dedupe")
        .boxed(".holdfast.duty.ReportDutiesRequest.if_silent")
        .boxed(".holdfast.control.TableReport.dedupe")
        .boxed(".holdfast.meta.ReadResponse.storage")
        .boxed(".holdfast.meta.ReadResponse.running")
        .boxed(".holdfast.meta.Batch.rename")
        .boxed(".holdfast.meta.Batch.set_attr")
        .boxed(".holdfast.meta.Grant.scope")
        .boxed(".holdfast.meta.Transact.event")
        .boxed(".holdfast.meta.Transact.locking")
        .boxed(".holdfast.control.TableAssignment.saved")
        .boxed(".holdfast.control.Cluster.recovery")
        .boxed(".holdfast.control.Node.build")
        .boxed(".holdfast.control.HeartbeatRequest.build")
        .boxed(".holdfast.control.HeartbeatRequest.witness")
        .boxed(".holdfast.control.HeartbeatRequest.replica")
        .boxed(".holdfast.control.HeartbeatResponse.witness")
        .boxed(".holdfast.control.RegisterRequest.witness")
        .boxed(".holdfast.cluster.ClusterCommand.op.reconcile")
        .boxed(".holdfast.security.Command.change.define")
        .boxed(".holdfast.security.Definition.credential")
        .boxed(".holdfast.security.Definition.store")
        .boxed(".holdfast.security.OidcIssuer.client")
        .boxed(".holdfast.meta.Event.actor")
        .boxed(".holdfast.volume.Trashed.actor")
        .boxed(".holdfast.volume.Trashed.quota")
        .boxed(".holdfast.volume.Query.search")
        .boxed(".holdfast.volume.TreeEntry.facts")
        .boxed(".holdfast.meta.ChunkRecord.encoding")
        .boxed(".holdfast.meta.ChunkRecord.excerpt")
        .boxed(".holdfast.data.RepackRequest.rewrite")
        .boxed(".holdfast.data.RepackResponse.header")
        .type_attribute(".holdfast.storage.Storage", "#[derive(Eq, PartialOrd, Ord)]")
        .type_attribute(".holdfast.activity.Source", "#[derive(PartialOrd, Ord)]")
        .type_attribute(".holdfast.storage.Layout", "#[derive(PartialOrd, Ord)]")
        .type_attribute(".holdfast.storage.Class", "#[derive(PartialOrd, Ord)]")
        .type_attribute(".holdfast.storage.Transition", "#[derive(PartialOrd, Ord)]")
        .skip_debug(secrets)
        .compile_fds(descriptors)?;
    Ok(())
}
