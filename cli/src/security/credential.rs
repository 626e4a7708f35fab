//! `holdfast credential ...`: creates, renews, lists and revokes credentials.

use std::ffi::OsString;
use std::io::Write as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use clap::{ArgGroup, Args, Subcommand};
use holdfast_admin::Admin;
use holdfast_proto::security::claims::Grant;
use holdfast_proto::security::{
    AdminGrant, Claims, ClientGrant, Mode, RevokeCredentialRequest, ServiceGrant, ViewerGrant,
};
use holdfast_security::{Credential, now_s, show_time};
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use crate::common::admin::{AdminArgs, Administer, print, print_all};
use crate::common::location::{Access, Location};
use crate::common::output::{listing, parse_duration, row};
use crate::common::place::look_up;
use crate::identity;

const CREDENTIAL_HELP: &str = "\
A credential is one file. Anyone who can read it has its rights.

Commands use --credential, $HOLDFAST_CREDENTIAL, a login, /etc/holdfast/admin.pem, or admin.pem in the
directory of this host's volume manager. Mounts use -o credential=FILE, $HOLDFAST_CREDENTIAL, a login, or
/etc/holdfast/credentials/VOLUME.pem.

Examples:
  holdfast credential create web --volume photos --out photos.pem
  holdfast credential create guests --volume photos --directory /public --read-only --root-squash
  holdfast credential create prometheus --viewer --valid-for 1y
  holdfast credential revoke guests";

#[derive(Args, Debug)]
#[command(group = ArgGroup::new("kind"))]
pub(crate) struct GrantArgs {
    /// Allow all administration, and access to all volumes
    #[arg(long, group = "kind")]
    pub(crate) admin: bool,
    /// Allow reading the status and the metrics
    #[arg(long, group = "kind")]
    pub(crate) viewer: bool,
    /// Allow creating, mounting and deleting the volumes that match a pattern, such as 'pvc-*'
    #[arg(long, group = "kind", value_name = "PATTERN")]
    pub(crate) service: Option<String>,
    /// Allow mounting this volume: its name, its mount point, or [HOST]:/VOLUME
    #[arg(long, group = "kind", value_name = "NAME")]
    pub(crate) volume: Option<Location>,
    /// With --volume: allow no changes
    #[arg(long, conflicts_with_all = ["admin", "viewer", "service"])]
    pub(crate) read_only: bool,
    /// With --volume: allow only this existing directory, from the volume's root or else on a mount
    #[arg(long, value_name = "PATH", conflicts_with_all = ["admin", "viewer", "service"], value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) directory: Option<String>,
    /// With --volume: treat root as the user nobody
    #[arg(long, conflicts_with_all = ["admin", "viewer", "service"])]
    pub(crate) root_squash: bool,
}

#[derive(Debug, Subcommand)]
#[command(after_help = CREDENTIAL_HELP)]
pub(crate) enum CredentialCommand {
    /// Create a credential and write it to a new file
    #[command(mut_group("kind", |kind| kind.required(true)))]
    Create {
        /// Name of the credential, which appears in the audit log
        name: String,
        #[command(flatten)]
        grant: GrantArgs,
        /// With --volume or --service: allow joining cache groups, whose other members then trust this holder's data
        #[arg(long, conflicts_with_all = ["admin", "viewer"])]
        cache_groups: bool,
        /// Lifetime, at most 10y
        #[arg(long, value_name = "DURATION", default_value = "10y", value_parser = parse_duration)]
        valid_for: Duration,
        /// File to create [default: NAME.pem]
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
    },
    /// Write a new file for a credential; earlier files stay valid until they expire
    Renew {
        /// Name of the credential
        name: String,
        /// Lifetime [default: as before]
        #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
        valid_for: Option<Duration>,
        /// File to create, or an earlier file of this credential to replace [default: NAME.pem]
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
    },
    /// List credentials
    List,
    /// Revoke a credential; its mounts lose access and their unflushed writes
    Revoke {
        /// Name of the credential
        name: String,
        /// For a former volume manager: declare that its directory has been erased
        #[arg(long)]
        erased: bool,
    },
}

pub(crate) async fn run(Administer { command, admin: args }: Administer<CredentialCommand>) -> Result<()> {
    let (admin, volume) = match &command {
        CredentialCommand::Create { grant, .. } => grant.connect(&args).await?,
        _ => (args.connect().await?, None),
    };
    let (output, credential) = match command {
        CredentialCommand::Create { name, grant, cache_groups, valid_for, out } => {
            let output = Output::prepare(out, &name, false)?;
            if !grant.admin && !grant.viewer {
                admin.await_security(|it| it.mode() != Mode::Enrolling).await?;
            }
            let mut grant = Box::pin(grant.resolve(&admin, &args, volume)).await?.context("the kind is missing")?;
            if let Grant::Client(ClientGrant { shares_cache, .. }) | Grant::Service(ServiceGrant { shares_cache, .. }) =
                &mut grant
            {
                *shares_cache = cache_groups;
            }
            let credential = admin.create_credential(&name, grant, valid_for).await?;
            // A volume manager of an earlier release drops the field.
            ensure!(
                credential.claims().shares_cache() == cache_groups,
                "the cluster does not support cache groups yet; finish the upgrade, revoke '{name}', and create it again"
            );
            (output, credential)
        }
        CredentialCommand::Renew { name, valid_for, out } => {
            (Output::prepare(out, &name, true)?, admin.renew_credential(&name, valid_for).await?)
        }
        CredentialCommand::List => return list(&admin, args.json).await,
        CredentialCommand::Revoke { name, erased } => return revoke(&admin, &name, erased, args.json).await,
    };
    let (claims, path) = (credential.claims(), output.path.clone());
    output.write(credential.secret_pem()).with_context(|| {
        format!("cannot write {}; 'holdfast credential renew {}' writes another file", path.display(), claims.name)
    })?;
    let (kind, scope, expires) = (claims.kind(), claims.scope(), show_time(claims.expires_s));
    let mut text =
        format!("wrote {kind} credential '{}' ({scope}) to {}; it expires {expires}\n", claims.name, path.display());
    text.extend(claims.client().map(|it| {
        format!("install it on the client as /etc/holdfast/credentials/{}.pem, with mode 0600", it.volume_name)
    }));
    let mut value = json_of(claims, "active");
    value["file"] = path.to_string_lossy().into();
    print(args.json, value, text)
}

impl GrantArgs {
    /// Connects to the cluster of `--volume`, and returns the volume's name too.
    pub(super) async fn connect(&self, cluster: &AdminArgs) -> Result<(Admin, Option<String>)> {
        match &self.volume {
            Some(at) => at.connect(cluster, Access::Change).await.map(|(admin, name)| (admin, Some(name))),
            None => Ok((cluster.connect().await?, None)),
        }
    }

    pub(super) async fn resolve(
        self,
        admin: &Admin,
        cluster: &AdminArgs,
        volume: Option<String>,
    ) -> Result<Option<Grant>> {
        Ok(Some(match (self.service, volume) {
            (Some(volumes), _) => Grant::Service(ServiceGrant { volumes, shares_cache: false }),
            (_, Some(volume)) => {
                let mut grant = directory_grant(admin, cluster, &volume, &self.directory.unwrap_or_default()).await?;
                grant.read_only = self.read_only;
                grant.limits.get_or_insert_default().root_squash = self.root_squash;
                Grant::Client(grant)
            }
            _ if self.admin => Grant::Admin(AdminGrant {}),
            _ if self.viewer => Grant::Viewer(ViewerGrant {}),
            _ if self.read_only || self.root_squash || self.directory.is_some() => {
                bail!("--read-only, --directory and --root-squash need --volume")
            }
            _ => return Ok(None),
        }))
    }
}

/// The text is a path from the volume's root. Only if that does not exist is it an address.
async fn directory_grant(admin: &Admin, cluster: &AdminArgs, volume: &str, text: &str) -> Result<ClientGrant> {
    let is_address = text.starts_with(['/', '.']) || text.contains(":/");
    let missing = match admin.client_grant(volume, text).await {
        Err(error @ holdfast_admin::Error::NoSuchDirectory(_)) if is_address => error,
        grant => return Ok(grant?),
    };
    // A missing directory that is named like the mount point must not grant the whole volume.
    let place = look_up(cluster, &OsString::from(text).into()).await.ok();
    let place = place.filter(|it| !it.path.as_os_str().is_empty()).ok_or(missing)?;
    let (found, wanted) = (place.fs.identity(), admin.volume(volume).await?);
    ensure!(found.0.to_string() == wanted.cluster && found.1.0 == wanted.volume, "{text} is not in volume '{volume}'");
    Ok(admin.client_grant(volume, place.path.to_str().context("the path must be UTF-8")?).await?)
}

/// The file of a new certificate. It is opened before the request, so that a bad path creates no credential.
pub(super) struct Output {
    path: PathBuf,
    /// Has mode 0600, or the owner and mode of the file that it replaces.
    temporary: NamedTempFile,
}

impl Output {
    fn prepare(path: Option<PathBuf>, name: &str, may_replace: bool) -> Result<Self> {
        let path = path.unwrap_or_else(|| format!("{name}.pem").into());
        if path == Path::new("-") {
            bail!("a credential is written only to a file; name one with --out");
        }
        if path.symlink_metadata().is_ok()
            && !(may_replace && Credential::read(&path).is_ok_and(|former| former.claims().name == name))
        {
            bail!("{} already exists; name another file with --out", path.display());
        }
        Self::replacing(path)
    }

    pub(super) fn replacing(path: PathBuf) -> Result<Self> {
        let open = || {
            let temporary =
                NamedTempFile::new_in(std::path::absolute(&path)?.parent().unwrap_or(Path::new("/")).canonicalize()?)?;
            if let Ok(former) = path.metadata() {
                std::os::unix::fs::fchown(&temporary, Some(former.uid()), Some(former.gid()))?;
                temporary.as_file().set_permissions(former.permissions())?;
            }
            std::io::Result::Ok(temporary)
        };
        let temporary = open().with_context(|| format!("cannot write {}", path.display()))?;
        Ok(Self { path, temporary })
    }

    pub(super) fn write(mut self, secret: &[u8]) -> Result<()> {
        self.temporary.write_all(secret)?;
        self.temporary.as_file().sync_all()?;
        self.temporary.persist(&self.path)?;
        Ok(holdfast_storage::sync_parent(&self.path)?)
    }
}

pub(super) fn grant_json(claims: &Claims) -> Value {
    let client = claims.client();
    json!({
        "kind": claims.kind(),
        "volume": client.map(|it| &it.volume_name),
        "pattern": if let Some(Grant::Service(it)) = &claims.grant { Some(&it.volumes) } else { None },
        "directory": client.map(|it| &it.path).filter(|path| !path.is_empty()),
        "read_only": client.is_some_and(|it| it.read_only),
        "root_squash": client.and_then(|it| it.limits).is_some_and(|it| it.root_squash),
        "cache_groups": claims.shares_cache(),
    })
}

pub(super) fn json_of(claims: &Claims, state: &str) -> Value {
    let mut value = grant_json(claims);
    (value["name"], value["id"]) = (claims.name.clone().into(), format!("{:016x}", claims.id).into());
    (value["issued_s"], value["expires_s"]) = (claims.issued_s.into(), claims.expires_s.into());
    (value["state"], value["authority"]) = (state.into(), claims.authority.into());
    value
}

async fn list(admin: &Admin, json: bool) -> Result<()> {
    let first_authority = admin.security().await?.authorities.first().map_or(0, |authority| authority.number);
    let mut all = Vec::new();
    for record in admin.credentials().await? {
        let claims = record.claims.unwrap_or_default();
        let is_expired = record.valid_until_s < now_s() || claims.authority < first_authority;
        all.push((
            claims,
            if record.revoked {
                "revoked"
            } else if is_expired {
                "expired"
            } else {
                "active"
            },
        ));
    }
    all.sort_by_key(|(claims, _)| (claims.node().map(|it| it.node), claims.name.clone(), claims.issued_s));
    let rows = all.iter().map(|(it, state)| row![it.name, it.kind(), state, show_time(it.expires_s), it.scope()]);
    print_all(
        json,
        &all,
        |(claims, state)| json_of(claims, state),
        listing(["NAME", "KIND", "STATE", "EXPIRES", "ACCESS"], rows),
    )
}

async fn revoke(admin: &Admin, name: &str, is_erased: bool, json: bool) -> Result<()> {
    if identity::of_command()?.claims().is_some_and(|own| own.name == name) {
        bail!("this command is using the credential '{name}'; revoke it with another admin credential");
    }
    admin.revoke(RevokeCredentialRequest { name: name.to_owned(), is_erased, all_tokens: false }).await?;
    let unconfirmed = admin.await_security(|it| it.unconfirmed.is_empty()).await?.unconfirmed;
    let text = match &unconfirmed[..] {
        [] => format!("revoked credential '{name}'; all nodes have confirmed"),
        nodes => format!(
            "revoked credential '{name}'; these nodes accept it until they reach a volume manager:\n- {}",
            nodes.join("\n- ")
        ),
    };
    print(json, json!({ "revoked": name, "unconfirmed_nodes": unconfirmed }), text)
}
