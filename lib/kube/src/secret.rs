//! Secrets of the pod's namespace.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::client::{Client, Error};

/// A Secret as it was read, including its version and all fields that others have set.
#[derive(Clone, Default, PartialEq, Deserialize, Serialize)]
pub struct Secret {
    #[serde(default)]
    data: BTreeMap<String, String>,
    #[serde(flatten)]
    rest: Map<String, Value>,
}

impl Secret {
    /// The value of a key.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<Vec<u8>> {
        base64_simd::STANDARD.decode_to_vec(self.data.get(key)?).ok()
    }

    /// Sets a key in this copy.
    pub fn set(&mut self, key: &str, value: &[u8]) {
        self.data.insert(key.to_owned(), base64_simd::STANDARD.encode_to_string(value));
    }
}

impl Client {
    /// Reads a Secret.
    pub async fn secret(&self, name: &str) -> Result<Secret, Error> {
        self.get(&self.secret_path(name)).await
    }

    /// Writes a Secret back. Fails with status 409 if it has changed since it was read.
    pub async fn update_secret(&self, name: &str, secret: &Secret) -> Result<(), Error> {
        self.put(&self.secret_path(name), secret).await
    }

    fn secret_path(&self, name: &str) -> String {
        format!("/api/v1/namespaces/{}/secrets/{name}", self.namespace())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_change_keeps_the_version_and_the_fields_of_others() {
        let mut object = json!({ "kind": "Secret", "metadata": { "resourceVersion": "7", "labels": { "a": "b" } } });
        let mut secret: Secret = serde_json::from_value(object.clone()).unwrap();
        assert_eq!(secret.get("key"), None);
        secret.set("key", b"value");
        assert_eq!(secret.get("key").unwrap(), b"value");
        object["data"] = json!({ "key": "dmFsdWU=" });
        assert_eq!(serde_json::to_value(secret).unwrap(), object);
    }
}
