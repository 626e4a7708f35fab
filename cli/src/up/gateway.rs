//! The S3 gateway of `up --s3`. It runs in the process of `up`, with a key for all volumes.

use std::net::SocketAddr;

use anyhow::Result;
use holdfast_admin::Admin;
use holdfast_proto::security::AccessKey;
use holdfast_s3::Server;
use serde_json::Value;

use super::plan::Plan;
use crate::config::S3Config;
use crate::identity::{ADMIN_FILE, NONE};
use crate::s3::{S3Gateway, environment_of, json_with_secret};

const KEY_NAME: &str = "up";

pub(super) struct Gateway {
    pub(super) server: Server,
    key: AccessKey,
}

impl Gateway {
    pub(super) async fn start(listen: SocketAddr, plan: &Plan, volmgr: &str) -> Result<Self> {
        let section = S3Config {
            listen: Some(listen.to_string()),
            code: Some(plan.code.to_string()),
            credential: plan.admin_credential().or(Some(NONE.into())),
            domains: vec!["localhost".to_owned()],
            ..S3Config::default()
        };
        let mut gateway = S3Gateway::new(section, volmgr.to_owned())?;
        // It appears if the cluster is secured later.
        gateway.config.credential = Some(plan.layout.volmgr(0).join(ADMIN_FILE));
        let admin = Admin::connect(volmgr, &gateway.keyring()?).await?;
        let key = match admin.keys(false).await?.keys.into_iter().find(|key| key.name == KEY_NAME) {
            Some(key) => key,
            None => admin.create_key(KEY_NAME, "*", false).await?,
        };
        Ok(Self { server: gateway.start().await?, key })
    }

    pub(super) fn json(&self) -> Value {
        let mut value = json_with_secret(&self.key);
        value["endpoint"] = self.server.url().into();
        value
    }

    pub(super) fn text(&self) -> String {
        format!(
            "\nThe S3 gateway is at {0}. Try:\n  export {1}\n  aws --endpoint-url {0} s3 ls",
            self.server.url(),
            environment_of(&self.key)
        )
    }
}
