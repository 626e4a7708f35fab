//! Decisions about the keys of object stores, which a master key seals where there is one (decision 41).

use holdfast_common::ClusterId;
use holdfast_proto::security::command::Change;
use holdfast_proto::security::{Definition, Mode, StoreSealing, WrappedKey};
use holdfast_proto::storage::Secret;
use holdfast_proto::store::{Key, Store};
use holdfast_proto::stores::PROVIDERS_PROTOCOL_LEVEL;
use prost::Message as _;

use super::{Keys, lacking};
use crate::manager::audit::sanitized;
use crate::manager::facts::Facts;
use crate::manager::identity::Identity;
use crate::manager::{Denial, levels};
use crate::master_key::{Entropy, MasterKey};

impl Keys {
    /// A store's key in the clear.
    pub(crate) fn store_key(&self, me: Identity, definition: &Definition) -> Result<Option<Key>, Denial> {
        let Some(sealed) = &definition.sealed_key else {
            return Ok(definition.store.as_ref().and_then(|it| it.key.clone()));
        };
        let action = format!("unlock the key of store '{}'", definition.store_name().unwrap_or_default());
        let missing = || lacking(&action, me.node, Some(sealed.master), &self.master.report);
        let opened = self.master.get(sealed.master).ok_or_else(missing)?.open(me.cluster, sealed);
        let key = opened.and_then(|it| Key::decode(it.key).ok());
        key.map(Some).ok_or_else(|| Denial::internal(format!("cannot {action}: it is damaged")))
    }

    /// A store as datanodes get it.
    pub(crate) fn opened_store(&self, facts: Facts<'_>, name: &str) -> Result<Store, Denial> {
        let found = facts.state.stores().find(|(it, _)| it.store_name() == Some(name));
        let unknown = || Denial::invalid(format!("there is no store '{}'; see 'holdfast store list'", sanitized(name)));
        let ((definition, store), owner) = (found.ok_or_else(unknown)?, facts.state.history().record.store_owner);
        Ok(Store { owner, key: self.store_key(facts.me, definition)?, ..store.clone() })
    }

    /// The master key for a new key of a store, if the cluster has one. One that is lost does not prevent the key's replacement.
    fn sealing_key(&self, facts: Facts<'_>) -> Result<Option<&MasterKey>, Denial> {
        let provided = &self.master.report.provided;
        let used = facts.state.security().used_master_keys();
        let chosen = provided.iter().rfind(|it| used.contains_key(it)).or(provided.last()).copied();
        let chosen = chosen.or(Some(facts.state.security().volume_keys.master).filter(|it| *it != 0));
        let chosen = chosen.filter(|_| levels::require_level(facts, PROVIDERS_PROTOCOL_LEVEL, "").is_ok());
        chosen.map(|master| self.shared_key(facts, Some(master), "seal the store's key")).transpose()
    }

    /// A definition as the log gets it.
    pub(crate) fn with_sealed_key(
        &self,
        facts: Facts<'_>,
        mut definition: Definition,
        entropy: &Entropy,
    ) -> Result<Definition, Denial> {
        definition.sealed_key = None;
        let Some(store) = &mut definition.store else { return Ok(definition) };
        levels::require_level(facts, store.protocol_level(), "these settings of a store")?;
        let Some(key) = &store.key else { return Ok(definition) };
        // Datanodes would send their hosts' tokens to any URL that a stranger defines.
        if key.is_ambient && facts.state.security().mode() != Mode::Required {
            return Err(Denial::forbidden("host credentials need a secure cluster; see 'holdfast security --help'"));
        }
        if !key.is_ambient
            && let Some(master) = self.sealing_key(facts)?
        {
            definition.sealed_key = Some(seal(facts.me.cluster, master, store, key, entropy));
            store.key = None;
        }
        Ok(definition)
    }

    /// The entry for the next store whose key is in the clear, or that a rotation to `master` has yet to seal again.
    pub(crate) fn plan_sealing(
        &self,
        facts: Facts<'_>,
        master: Option<u64>,
        entropy: &Entropy,
    ) -> Result<Option<Change>, Denial> {
        let is_due = |definition: &Definition, store: &Store| match &definition.sealed_key {
            Some(sealed) => master.is_some_and(|it| it != sealed.master),
            None => master.is_none() && store.key.as_ref().is_some_and(|it| !it.is_ambient),
        };
        let Some((definition, store)) = facts.state.stores().find(|(it, store)| is_due(it, store)) else {
            return Ok(None);
        };
        let master = if let Some(id) = master { self.master.get(id) } else { self.sealing_key(facts)? };
        Ok(master.zip(self.store_key(facts.me, definition)?).map(|(master, key)| {
            let key = Some(seal(facts.me.cluster, master, store, &key, entropy));
            Change::SealStore(StoreSealing { path: definition.path.clone(), revision: definition.revision, key })
        }))
    }
}

fn seal(cluster: ClusterId, master: &MasterKey, store: &Store, key: &Key, entropy: &Entropy) -> WrappedKey {
    master.seal(cluster, store.id, &Secret { key: key.encode_to_vec().into() }, entropy)
}
