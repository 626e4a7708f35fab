//! The options with which a bucket is reached.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, ensure};
use clap::{Args, ValueEnum};
use holdfast_objects::{StoreUrl, certificates_in, decode_text, locate, parse_key};
use holdfast_proto::store::{Key, Provider, Store};
use serde_json::json;

pub(super) const DEFAULT_REGION: &str = "us-east-1";
pub(super) const NO_KEY: &str = "no key; give --key-file or --host-credentials, or set HOLDFAST_STORE_ACCESS_KEY_ID and HOLDFAST_STORE_SECRET_ACCESS_KEY";

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Api {
    S3,
    Google,
    Azure,
}

#[derive(Args, Debug)]
pub(crate) struct Connection {
    /// File with the key, as its provider hands it out, or with its ID and secret each on a line
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Use no key: this command and each datanode use their host's role or workload identity; needs a secure cluster
    #[arg(long, conflicts_with = "key_file")]
    host_credentials: bool,
    /// API of the server [default: by the form of the key, or else by the URL]
    #[arg(long, value_name = "NAME")]
    provider: Option<Api>,
    /// PEM certificates to trust for this store, beside the system's; 'none' removes them
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Region of the bucket [default: us-east-1]
    #[arg(long, value_name = "NAME")]
    region: Option<String>,
}

pub(crate) fn read(path: &Path) -> Result<String> {
    Ok(decode_text(&std::fs::read(path).with_context(|| path.display().to_string())?))
}

impl Connection {
    /// With the provider whose form it has.
    fn key(&self) -> Result<Option<(Key, Option<Provider>)>> {
        if self.host_credentials {
            return Ok(Some((Key { is_ambient: true, ..Key::default() }, None)));
        }
        let variable = |name: &str| std::env::var(name).ok().filter(|it| !it.is_empty());
        let own = |name| variable(&format!("HOLDFAST_STORE_{name}"));
        let (text, source) = match (&self.key_file, own("ACCESS_KEY_ID"), own("SECRET_ACCESS_KEY")) {
            (Some(path), ..) => (read(path)?, path.display().to_string()),
            (None, None, None) => return Ok(None),
            (None, id, secret) => {
                let fields =
                    json!({ "AccessKeyId": id, "SecretAccessKey": secret, "SessionToken": own("SESSION_TOKEN") });
                (fields.to_string(), "the environment".to_owned())
            }
        };
        let parsed = parse_key(&text, variable("AWS_PROFILE").as_deref());
        parsed.map(|(key, provider)| Some((key, Some(provider)))).with_context(|| format!("invalid key in {source}"))
    }

    /// Sets the ways in which datanodes reach the bucket.
    pub(super) fn connect(&self, store: &mut Store) -> Result<()> {
        store.region = self.region.clone().unwrap_or_else(|| store.region.clone());
        store.authorities = match self.ca_file.as_deref() {
            None => store.authorities.clone(),
            Some(path) if path == "none" => String::new(),
            Some(path) => {
                certificates_in(&read(path)?).map_err(|why| anyhow!("cannot use {}: {why}", path.display()))?
            }
        };
        let (key, form) = self.key()?.unzip();
        let by_url = store.url.parse().ok().map(|it: StoreUrl| it.provider()).filter(|it| *it != Provider::S3);
        let named = self.provider.map(|it| match it {
            Api::S3 => Provider::S3,
            Api::Google => Provider::Google,
            Api::Azure => Provider::Azure,
        });
        if let Some(form) = form {
            // Azure has no S3 API, so two words are an account and its key.
            let form = form.map(|it| by_url.filter(|it| *it == Provider::Azure).unwrap_or(it));
            store.set_provider(named.or(form).or(by_url).unwrap_or(store.provider()));
        }
        store.key = key;
        Ok(())
    }

    pub(super) fn changes_the_way(&self) -> bool {
        self.region.is_some() || self.provider.is_some() || self.ca_file.is_some()
    }

    /// A store that no cluster need know, for reading.
    #[cfg_attr(not(feature = "backup"), expect(dead_code, reason = "only backups are read without a cluster"))]
    pub(crate) async fn store_at(&self, url: &StoreUrl) -> Result<Store> {
        let mut store = Store { url: url.to_string(), region: DEFAULT_REGION.to_owned(), ..Store::default() };
        self.connect(&mut store)?;
        ensure!(store.key.is_some(), NO_KEY);
        Box::pin(locate(&mut store)).await.map_err(|error| anyhow!("cannot use {url}: {}", explained(&error)))?;
        Ok(store)
    }
}

/// Adds the option that an error calls for.
pub(super) fn explained(error: &holdfast_objects::Error) -> String {
    let text = error.to_string();
    let hints = [
        ("UnknownIssuer", "; for a private CA or a self-signed certificate, give --ca-file"),
        ("AuthorizationHeaderMalformed", "; see --region"),
        ("SecondLevelDomainForbidden", "; name the bucket in the host, as in https://BUCKET.HOST/PREFIX"),
        ("PathStyleDomainForbidden", "; name the bucket in the host, as in https://BUCKET.HOST/PREFIX"),
    ];
    let hint = hints.iter().find(|(code, _)| text.contains(code)).map_or("", |(_, hint)| hint);
    if hint.is_empty() { text } else { format!("{}{hint}", text.trim_end_matches('.')) }
}
