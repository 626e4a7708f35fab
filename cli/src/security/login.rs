//! `holdfast login` and `logout`.

use std::collections::BTreeSet;
use std::fs::{DirBuilder, File};
use std::io::Read as _;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use hex::FromHex as _;
use holdfast_admin::Admin;
use holdfast_host::config::volmgrs_of_environment;
use holdfast_oidc::flows::{Flows, Tokens};
use holdfast_process::logins::{self, state_file};
use holdfast_proto::definitions::Kind;
use holdfast_proto::security::OidcIssuer;
use holdfast_security::{Credential, Keyring, PrivateKey, now_s, show_time};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::credential::{Output, json_of};
use crate::common::admin::{AdminArgs, print, print_all, volmgr_address};
use crate::common::output::{listing_or, row, shell_quoted};

const HELP: &str = "\
Without a role, lists your logins. Your administrator gets the first command from 'holdfast iam show role ROLE'.
Commands and mounts find the credential, and renew it for as long as the issuer and the role allow.

Examples:
  holdfast login staff --volmgr hf1.example.com --fingerprint 5f0c9a7e21d4b8366ac1e07d93f2584b1c6e8a0d47b35f92e6d18c04a7b9f3e5
  holdfast login staff
  holdfast login builds --token-file /var/run/secrets/token";
/// More than any token that a cluster accepts.
const TOKEN_FILE_BYTES_MAX: u64 = 64 << 10;

#[derive(clap::Args, Debug)]
#[command(after_help = HELP)]
pub(crate) struct LoginArgs {
    /// The role to log in as
    #[arg(value_parser = parse_role)]
    role: Option<String>,
    /// The fingerprint of the cluster's CA; needed for the first login
    #[arg(long, value_name = "HEX", requires = "role", value_parser = parse_fingerprint)]
    fingerprint: Option<[u8; 32]>,
    /// Use the token in this file instead of a browser; renewals read it again
    #[arg(long, value_name = "FILE", requires = "role")]
    token_file: Option<PathBuf>,
    /// The credential file [default: ~/.config/holdfast/logins/ROLE.pem]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Renew the login now, without a browser
    #[arg(long, conflicts_with_all = ["fingerprint", "token_file"])]
    renew: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

#[derive(clap::Args, Debug)]
#[command(after_help = "Mounts that use the login lose access when it expires.\n\nExamples:\n  holdfast logout staff")]
pub(crate) struct LogoutArgs {
    /// The role of the login
    #[arg(value_parser = parse_role, required_unless_present = "out")]
    role: Option<String>,
    /// The credential file, if the login named one
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

fn parse_role(text: &str) -> Result<String, &'static str> {
    Kind::split(&Kind::Role.path(text)).map(|_| text.to_owned()).ok_or("expected the name of a role")
}

fn parse_fingerprint(text: &str) -> Result<[u8; 32], &'static str> {
    <[u8; 32]>::from_hex(text).map_err(|_| "expected 64 hexadecimal digits")
}

fn path_of(role: Option<&str>, out: Option<&Path>) -> Result<PathBuf> {
    let default = || Some(logins::directory()?.join(format!("{}.pem", role?)));
    Ok(std::path::absolute(out.map(Path::to_owned).or_else(default).context("name a role, or a file with --out")?)?)
}

/// The content of a login's [`state_file`].
#[derive(Deserialize, Serialize)]
struct State {
    volmgr: String,
    role: String,
    issuer: String,
    refresh_token: Option<String>,
    token_file: Option<PathBuf>,
}

impl State {
    fn read(credential: &Path) -> Result<Self> {
        let text = std::fs::read(state_file(credential));
        let text = text.with_context(|| format!("{} is not the file of a login", credential.display()))?;
        // The parser's message may quote the token.
        serde_json::from_slice(&text).map_err(|_| anyhow!("{} is damaged; log out", state_file(credential).display()))
    }

    fn write(&self, credential: &Path) -> Result<()> {
        Output::replacing(state_file(credential))?.write(&serde_json::to_vec(self)?)
    }

    /// A volume manager closes connections without a certificate after seconds, so each request has its own.
    async fn connect(&self, trust: &Keyring) -> Result<Admin> {
        Ok(Admin::connect(&self.volmgr, trust).await?)
    }

    fn flows<'a>(&self, issuer: &'a OidcIssuer, trust: &Keyring) -> Result<Flows<'a>> {
        let cluster = (self.volmgr.clone(), self.role.clone(), trust.clone());
        Ok(Flows::of(issuer)?.with_relay(Box::new(move |form| {
            let (volmgr, role, trust) = cluster.clone();
            Box::pin(async move { Ok(Admin::connect(&volmgr, &trust).await?.relay_login(role, form).await?) })
        })))
    }
}

fn read_token(path: &Path) -> Result<Tokens> {
    let mut text = String::new();
    let read = File::open(path).and_then(|file| file.take(TOKEN_FILE_BYTES_MAX).read_to_string(&mut text));
    read.with_context(|| format!("cannot read {} as a token in UTF-8", path.display()))?;
    Ok(Tokens { identity: holdfast_oidc::trimmed(&text).to_owned(), ..Tokens::default() })
}

/// Serializes the changes of the logins in a directory: an issuer may end a login whose refresh token is used twice.
fn lock(credential: &Path) -> Result<File> {
    let directory = credential.parent().unwrap_or(credential);
    let locked = File::open(directory).and_then(|file| file.lock().map(|()| file));
    locked.with_context(|| format!("cannot lock {}", directory.display()))
}

async fn renew(path: &Path) -> Result<Credential> {
    let before = State::read(path).and_then(|_| Ok(Credential::read(path)?))?;
    let _lock = lock(path)?;
    let (mut state, current) = (State::read(path)?, Credential::read(path)?);
    if current != before {
        return Ok(current);
    }
    let (trust, again) = (Keyring::trusting(&current), format!("run 'holdfast login {}' again", state.role));
    let Tokens { identity, access, .. } = match (&state.token_file, state.refresh_token.clone()) {
        (Some(file), _) => read_token(file)?,
        (None, Some(refresh_token)) => {
            let issuer = state.connect(&trust).await?.describe_login(&state.role).await?;
            ensure!(issuer.url == state.issuer, "the role has another issuer now; {again}");
            let tokens = match Box::pin(state.flows(&issuer, &trust)?.refresh(refresh_token)).await {
                Err(error @ holdfast_oidc::Error::Refused(_)) => bail!("{error}; {again}"),
                tokens => tokens?,
            };
            // The former token may be void now, whatever the cluster answers.
            state.refresh_token = tokens.refresh.clone().or(state.refresh_token);
            state.write(path)?;
            tokens
        }
        (None, None) => bail!("the issuer gave no refresh token; {again}"),
    };
    let renewed = state.connect(&trust).await?.log_in(&state.role, &identity, &access, &current.private_key()?).await?;
    Output::replacing(path.to_owned())?.write(renewed.secret_pem())?;
    Ok(renewed)
}

/// The volume managers of the user's logins, if they are all for one cluster.
fn only_volmgr() -> Option<String> {
    let mut all = BTreeSet::from_iter(logins::all().iter().filter_map(|(path, _)| logins::volmgr_of(path)));
    all.pop_first().filter(|_| all.is_empty())
}

async fn log_in(args: LoginArgs, role: String, path: &Path) -> Result<Credential> {
    let former = path.symlink_metadata().is_ok().then(|| anyhow::Ok((State::read(path)?, Credential::read(path)?)));
    let (former_state, former) = former.transpose()?.unzip();
    let told = args.admin.volmgr.or(former_state.map(|it| it.volmgr));
    let volmgr = volmgr_address(told.or_else(|| volmgrs_of_environment().or_else(only_volmgr)));
    let of_cluster = logins::all().into_iter().filter(|(other, _)| logins::volmgr_of(other).as_ref() == Some(&volmgr));
    let known = former.clone().or_else(|| of_cluster.map(|(_, it)| it).max_by_key(|it| it.claims().issued_s));
    let trust = args.fingerprint.map(Keyring::pinning).or_else(|| known.as_ref().map(Keyring::trusting));
    let trust = trust.with_context(|| {
        format!("the first login needs --fingerprint; an administrator gets it from 'holdfast iam show role {role}'")
    })?;
    if let Some(directory) = path.parent().filter(|_| args.out.is_none()) {
        let created = DirBuilder::new().recursive(true).mode(0o700).create(directory);
        created.with_context(|| format!("cannot create {}; name a file with --out", directory.display()))?;
    }
    // A path that cannot be written is refused before the user is asked.
    Output::replacing(path.to_owned())?;
    let token_file = args.token_file.map(std::path::absolute).transpose()?;
    let mut state = State { volmgr, role, issuer: String::new(), refresh_token: None, token_file };
    let issuer = state.connect(&trust).await?.describe_login(&state.role).await?;
    let tokens = match &state.token_file {
        Some(file) => read_token(file)?,
        None => {
            let show = |url: &str, code: &str| {
                eprintln!("Open {} in a browser, and confirm the code {}.", url.escape_debug(), code.escape_debug());
            };
            Box::pin(state.flows(&issuer, &trust)?.by_device(show)).await?
        }
    };
    if tokens.refresh.is_none() && state.token_file.is_none() {
        eprintln!("holdfast: warning: the issuer gave no refresh token, so this login cannot be renewed");
    }
    (state.issuer, state.refresh_token) = (issuer.url, tokens.refresh);
    let admin = state.connect(&trust).await?;
    let with_key = async |key: PrivateKey| admin.log_in(&state.role, &tokens.identity, &tokens.access, &key).await;
    // With the former key, running mounts keep their sessions. It is refused after a revocation, and for another person.
    let credential = match with_key(former.map_or_else(PrivateKey::generate, |it| it.private_key())?).await {
        Err(holdfast_admin::Error::Volmgr(tonic::Code::NotFound, _)) => with_key(PrivateKey::generate()?).await?,
        credential => credential?,
    };
    let _lock = lock(path)?;
    state.write(path)?;
    Output::replacing(path.to_owned())?.write(credential.secret_pem())?;
    Ok(credential)
}

fn describe((path, credential): &(PathBuf, Credential)) -> serde_json::Value {
    let claims = credential.claims();
    let mut value = json_of(claims, if claims.expires_s < now_s() { "expired" } else { "active" });
    (value["file"], value["role"]) = (path.to_string_lossy().into(), claims.role().into());
    value
}

fn list(json: bool) -> Result<()> {
    let all = logins::all();
    let rows = all.iter().map(|(path, credential)| {
        let it = credential.claims();
        row![it.name, it.kind(), show_time(it.expires_s), it.scope(), path.display()]
    });
    let text =
        listing_or(["NAME", "KIND", "EXPIRES", "ACCESS", "FILE"], rows, "no logins; see 'holdfast login --help'");
    print_all(json, &all, describe, text)
}

pub(crate) async fn run(args: LoginArgs) -> Result<()> {
    let json = args.admin.json;
    if args.role.is_none() && args.out.is_none() && !args.renew {
        return list(json);
    }
    let path = path_of(args.role.as_deref(), args.out.as_deref())?;
    let credential = match args.role.clone() {
        _ if args.renew => Box::pin(renew(&path)).await?,
        Some(role) => Box::pin(log_in(args, role, &path)).await?,
        None => bail!("name a role, or give --renew"),
    };
    let claims = credential.claims();
    let (kind, scope, expires) = (claims.kind(), claims.scope(), show_time(claims.expires_s));
    let state = State::read(&path)?;
    let renewal =
        if state.refresh_token.is_some() || state.token_file.is_some() { ", and renewed while in use" } else { "" };
    let mut text = format!("logged in as '{}': {kind} ({scope}) until {expires}{renewal}\n", claims.name);
    if let Some(client) = claims.client() {
        let (source, option) =
            (format!("{}/{}", state.volmgr, client.volume_name), format!("credential={}", path.display()));
        text +=
            &format!("to mount it: holdfast mount {} DIRECTORY -o {}", shell_quoted(&source), shell_quoted(&option));
    }
    print(json, describe(&(path, credential.clone())), text)
}

pub(crate) fn log_out(LogoutArgs { role, out, json }: &LogoutArgs) -> Result<()> {
    let path = path_of(role.as_deref(), out.as_deref())?;
    ensure!(state_file(&path).exists(), "{} is not the file of a login; see 'holdfast login'", path.display());
    let _lock = lock(&path)?;
    for file in [path.clone(), state_file(&path)].into_iter().filter(|it| it.exists()) {
        std::fs::remove_file(&file).with_context(|| format!("cannot delete {}", file.display()))?;
    }
    print(*json, json!({ "deleted": path.to_string_lossy() }), format!("deleted {}", path.display()))
}
