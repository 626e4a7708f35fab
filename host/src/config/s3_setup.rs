//! An S3 key and buckets of the user's choice, from a file or the environment. No error quotes a secret.

use std::env::VarError;
use std::io::Read as _;
use std::path::Path;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use holdfast_proto::security::AccessKey;
use serde::Deserialize;

const ID: &str = "HOLDFAST_S3_ACCESS_KEY_ID";
const SECRET: &str = "HOLDFAST_S3_SECRET_ACCESS_KEY";
const BUCKETS: &str = "HOLDFAST_S3_BUCKETS";
const FILE_BYTES_MAX: u64 = 64 << 10;
const EXPECTED: &str =
    r#"expected access_key_id = "ID", secret_access_key = "SECRET" and optionally buckets = ["NAME"], once each"#;

/// The chosen key and buckets; either may be absent.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct S3Setup {
    access_key_id: Option<String>,
    secret_access_key: Option<String>,
    /// The buckets that `up` creates.
    #[serde(deserialize_with = "super::list::one_or_many")]
    pub buckets: Vec<String>,
}

impl S3Setup {
    /// Reads the TOML file, or without one the environment.
    pub fn load(file: Option<&Path>) -> Result<Self> {
        let Some(file) = file else { return Self::from_environment() };
        Self::parse(&read(file)?).with_context(|| format!("invalid key file {}", file.display()))
    }

    /// The chosen ID and secret, with this name and these rights.
    pub fn key(&self, rights: AccessKey) -> Option<AccessKey> {
        let (id, secret) = self.access_key_id.clone().zip(self.secret_access_key.clone())?;
        Some(AccessKey { id, secret, ..rights })
    }

    fn parse(text: &str) -> Result<Self> {
        let setup: Self = toml::from_str(text).map_err(|error| {
            let before = text.bytes().take(error.span().map_or(0, |span| span.start));
            let line = before.filter(|byte| *byte == b'\n').count() + 1;
            match super::lookalike_in(text, error.span()) {
                Some(name) => anyhow!("line {line} contains {name}; retype it"),
                None => anyhow!("line {line}: {EXPECTED}"),
            }
        })?;
        let (Some(id), Some(secret)) = (&setup.access_key_id, &setup.secret_access_key) else { bail!(EXPECTED) };
        holdfast_volmgr::check_access_key(id, secret).map_err(anyhow::Error::msg)?;
        Ok(setup)
    }

    fn from_environment() -> Result<Self> {
        let (access_key_id, secret_access_key) = (setting(ID)?, setting(SECRET)?);
        match (&access_key_id, &secret_access_key) {
            (Some(id), Some(secret)) => holdfast_volmgr::check_access_key(id, secret)
                .map_err(|reason| anyhow!("{reason}; check {ID} and {SECRET}"))?,
            (None, None) => {}
            _ => bail!("set both {ID} and {SECRET}"),
        }
        let buckets = setting(BUCKETS)?.unwrap_or_default().replace(',', " ");
        Ok(Self { access_key_id, secret_access_key, buckets: buckets.split_whitespace().map(str::to_owned).collect() })
    }
}

/// The value of a variable, or the contents of the file that `NAME_FILE` names, as for the secrets of Docker.
fn setting(name: &str) -> Result<Option<String>> {
    match (std::env::var(name), std::env::var_os(format!("{name}_FILE"))) {
        (Err(VarError::NotUnicode(_)), _) => bail!("{name} is not UTF-8"),
        (Ok(_), Some(_)) => bail!("set either {name} or {name}_FILE"),
        (_, Some(file)) => Ok(Some(read(Path::new(&file))?.trim().to_owned())),
        (value, None) => Ok(value.ok()),
    }
}

fn read(path: &Path) -> Result<String> {
    let mut bytes = Vec::new();
    let length = std::fs::File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
        .with_context(|| format!("cannot read {}", path.display()))?;
    ensure!(length as u64 <= FILE_BYTES_MAX, "{} is larger than 64 KiB", path.display());
    let text = str::from_utf8(&bytes).ok().filter(|text| !text.contains('\0'));
    let text = text.with_context(|| format!("{} is not UTF-8; save it in that encoding", path.display()))?;
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}
