//! The field manager of a request, and the effect of an update on ownership.

use std::sync::LazyLock;

use jiff::Timestamp;
use serde_json::Value;

use super::check::has_names;
use super::managers::{self, Manager, UPDATE};
use super::set::{Element, Set};
use super::versions::{Effects, InUse, Version, Versions};
use crate::{meta, time};

/// Who makes a create, update, patch or apply, and on what.
#[derive(Debug, Clone, Copy)]
pub struct Author<'a> {
    /// The version that the request was made in.
    pub version: &'a Version,
    /// Who made it.
    pub manager: &'a str,
    /// The subresource it was made on; empty for the object itself.
    pub subresource: &'a str,
    /// The time of the request.
    pub now: Timestamp,
}

// === impl Author ===

impl Author<'_> {
    /// Writes the managers of `new` into it. `old` is the object before; of a create, an empty one.
    ///
    /// An update never fails for its managers: where they can't be found, they stay those of `old`.
    pub async fn update(&self, versions: &impl Versions, old: &Value, new: &mut Value) {
        let mut managers = self.managers_before(old, managers::take(new));
        // Nobody began to keep book of this object, so nobody goes on.
        if managers.is_empty() && !meta::uid(old).is_empty() {
            return;
        }
        let versions = InUse::reconcile(self.version, versions, &mut managers);
        if has_names(self.version.root(), old)
            && has_names(self.version.root(), new)
            && let Ok(effects) = versions.effects(old, new).await
        {
            self.take_over(effects, &mut managers);
            managers::cap(&mut managers);
        } else {
            managers = managers::of(old);
        }
        managers::write(new, managers);
    }

    /// Those that the request brought, else those of the object. One empty entry takes all away.
    fn managers_before(&self, old: &Value, brought: Vec<Value>) -> Vec<Manager> {
        let noted = meta::managed_fields(old);
        let is_asked = self.subresource.is_empty() && !brought.is_empty();
        if is_asked
            && let [Value::Object(only)] = brought.as_slice()
            && only.is_empty()
        {
            return Vec::new();
        }
        // Mostly the request brings those of the object, and then nothing has to be copied.
        let read = if is_asked || brought.as_slice() == noted { managers::read(brought) } else { None };
        read.unwrap_or_else(|| managers::of(old))
    }

    /// Makes what an update changed the author's, and nobody else's.
    fn take_over(&self, effects: Effects<'_>, managers: &mut Vec<Manager>) {
        let is_own = |manager: &Manager| self.is(manager, UPDATE) && manager.api_version == self.version.api_version;
        let own = managers.iter().position(is_own);
        for (index, manager) in managers.iter_mut().enumerate() {
            let effect = effects.on(manager);
            // The author gets what it takes: whoever writes the same fields again has the same ones, and a new time.
            if own != Some(index) {
                manager.fields.remove(&effect.taken);
            }
            manager.fields.remove(&effect.removed);
        }
        let taken = effects.own.taken;
        if taken.is_empty() {
            return;
        }
        match own.and_then(|own| managers.get_mut(own)) {
            Some(own) => {
                own.fields.add(taken);
                own.time = self.time();
            }
            None => managers.push(self.manager(UPDATE, self.time(), taken)),
        }
    }

    pub(super) fn time(&self) -> String {
        time::format(self.now)
    }

    /// Whether it is the author's entry for an operation, in whatever version.
    pub(super) fn is(&self, manager: &Manager, operation: &str) -> bool {
        manager.operation == operation && manager.name == self.manager && manager.subresource == self.subresource
    }

    pub(super) fn manager(&self, operation: &str, time: String, fields: Set) -> Manager {
        Manager {
            name: self.manager.to_owned(),
            operation: operation.to_owned(),
            api_version: self.version.api_version.clone(),
            subresource: self.subresource.to_owned(),
            time,
            fields: fields.into(),
        }
    }
}

/// What nobody owns.
pub(super) static SYSTEM_FIELDS: LazyLock<Set> = LazyLock::new(|| {
    let mut set = Set::of(&[&["apiVersion"], &["kind"]]);
    for name in [
        "name",
        "namespace",
        "creationTimestamp",
        "selfLink",
        "uid",
        "clusterName",
        "generation",
        "managedFields",
        "resourceVersion",
    ] {
        set.insert(&[Element::field("metadata"), Element::field(name)]);
    }
    set
});
