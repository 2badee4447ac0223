//! The specs of PriorityLevelConfigurations and FlowSchemas.

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use trireme_machinery::meta;

use super::deck::Deck;
use super::queues::QueuingPolicy;
use super::rules;
use crate::types::Stored;

/// The largest fraction of a level's seats that one request may take.
const MAX_SEAT_FRACTION: f64 = 0.15;

/// The relevant fields of a priority level or flow schema object.
#[derive(Debug, Clone)]
pub(super) struct Object<S> {
    pub(super) name: String,
    pub(super) uid: String,
    pub(super) spec: S,
}

/// The specification of a priority level.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct LevelSpec {
    exempt: Option<Shares>,
    limited: Option<Limited>,
}

/// A level's share of the seats, relative to other levels.
#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Shares {
    pub(super) nominal_concurrency_shares: u32,
    pub(super) lendable_percent: u32,
    pub(super) borrowing_limit_percent: Option<u32>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Limited {
    #[serde(flatten)]
    shares: Shares,
    limit_response: LimitResponse,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
struct LimitResponse {
    queuing: Option<Queuing>,
}

#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Queuing {
    queues: usize,
    hand_size: usize,
    queue_length_limit: usize,
}

/// The specification of a flow schema.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct SchemaSpec {
    pub(super) priority_level_configuration: Reference,
    pub(super) matching_precedence: i32,
    pub(super) distinguisher_method: Option<DistinguisherMethod>,
    pub(super) rules: Vec<rules::Rule>,
}

#[derive(Debug, Clone, Default, Deserialize)]
pub(super) struct Reference {
    pub(super) name: String,
}

/// The flow distinguisher method.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(tag = "type")]
pub(super) enum DistinguisherMethod {
    /// The user.
    ByUser,
    /// The namespace.
    ByNamespace,
}

// === impl Object ===

impl<S: DeserializeOwned> Object<S> {
    /// Parses an object from JSON, as used for the mandatory bootstrap objects.
    pub(super) fn from_value(value: &Value) -> Option<Self> {
        let spec = S::deserialize(&value["spec"]).ok()?;
        Some(Self { name: meta::name(value).to_owned(), uid: meta::uid(value).to_owned(), spec })
    }

    /// Parses a cached object. An unreadable one is ignored.
    pub(super) fn from_stored(stored: &Stored) -> Option<Self> {
        #[derive(Deserialize)]
        struct WithSpec<S> {
            spec: S,
        }
        match serde_json::from_slice::<WithSpec<S>>(&stored.body.read()) {
            Ok(WithSpec { spec }) => Some(Self { name: stored.name.to_string(), uid: stored.uid.to_string(), spec }),
            Err(error) => {
                let kind = &stored.type_meta.kind;
                tracing::warn!(%error, name = %stored.name, "ignoring an invalid {kind}");
                None
            }
        }
    }
}

// === impl LevelSpec ===

impl LevelSpec {
    /// Whether its requests are never limited.
    pub(super) fn is_exempt(&self) -> bool {
        self.limited.is_none()
    }

    pub(super) fn shares(&self) -> Shares {
        let limited = self.limited.as_ref().map(|limited| limited.shares);
        limited.or(self.exempt).unwrap_or_default()
    }

    /// How requests that cannot be dispatched immediately are handled.
    pub(super) fn queuing_policy(&self) -> QueuingPolicy {
        match self.limited.as_ref().map(|limited| limited.limit_response.queuing) {
            None => QueuingPolicy::Exempt,
            Some(None) => QueuingPolicy::Reject,
            Some(Some(Queuing { queues, hand_size, queue_length_limit })) => {
                QueuingPolicy::Queue(Deck::new(queues, hand_size), queue_length_limit)
            }
        }
    }

    /// The maximum seats per request in a level with `seats` seats; `None` if it has no queues.
    pub(super) fn max_seats(&self, seats: usize) -> Option<usize> {
        let queuing = self.limited.as_ref()?.limit_response.queuing?;
        let cap = (seats as f64 * MAX_SEAT_FRACTION).ceil() as usize;
        Some(cap.min(seats / queuing.hand_size.max(1)).max(1))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Upstream's table: seats, hand size, maximum seats per request.
    #[test]
    fn seats_per_request_are_capped() {
        for (seats, hand_size, max) in [
            (5, 6, 1),
            (10, 6, 1),
            (15, 6, 2),
            (20, 6, 3),
            (35, 6, 5),
            (100, 6, 15),
            (200, 6, 30),
            (10, 1, 2),
            (100, 20, 5),
        ] {
            let spec = json!({
                "type": "Limited",
                "limited": {"nominalConcurrencyShares": 7, "limitResponse": {"type": "Queue", "queuing": {"handSize": hand_size}}},
            });
            let spec: LevelSpec = serde_json::from_value(spec).unwrap();
            assert_eq!(spec.max_seats(seats), Some(max), "{seats} seats, a hand of {hand_size}");
            assert_eq!(spec.shares().nominal_concurrency_shares, 7);
        }
    }
}
