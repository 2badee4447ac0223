//! Defaults for API Priority and Fairness.

use trireme_machinery::schema::DefaultFn;

use crate::defaults::{Object, set_if_absent, set_if_empty};

/// The defaulting functions, by type name.
pub(crate) const DEFAULTS: &[(&str, DefaultFn)] = &[
    ("flowcontrol.v1.FlowSchemaSpec", |o| set_if_empty(o, "matchingPrecedence", 1000)),
    ("flowcontrol.v1.ExemptPriorityLevelConfiguration", |o| shares(o, 0)),
    ("flowcontrol.v1.LimitedPriorityLevelConfiguration", |o| shares(o, 30)),
    ("flowcontrol.v1.QueuingConfiguration", queuing),
];

fn shares(level: &mut Object, nominal: i32) {
    set_if_absent(level, "nominalConcurrencyShares", nominal);
    set_if_absent(level, "lendablePercent", 0);
}

fn queuing(queuing: &mut Object) {
    set_if_empty(queuing, "handSize", 8);
    set_if_empty(queuing, "queues", 64);
    set_if_empty(queuing, "queueLengthLimit", 50);
}
