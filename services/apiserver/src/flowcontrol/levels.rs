//! Divides the server's seats among the priority levels.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::borrowing::{Claim, divide};
use super::debug::Shown;
use super::demand::Smoothed;
use super::level::Level;
use super::specs::{LevelSpec, Object};

/// All levels.
pub(super) struct Levels {
    /// The server's seats.
    seats: usize,
    kept: BTreeMap<String, LevelSeats>,
}

/// A level, and its seats.
pub(super) struct LevelSeats {
    pub(super) level: Arc<Level>,
    pub(super) object: Object<LevelSpec>,
    /// Whether the object still exists. If not, the level remains until its last request finishes.
    wanted: bool,
    /// The nominal seats, from its shares.
    pub(super) nominal: usize,
    /// The seats when it lends all that it may, and when it borrows all that it may.
    least: usize,
    most: usize,
    /// The current seats; `None` before the first allocation.
    current: Option<usize>,
    demand: Smoothed,
}

// === impl Levels ===

impl Levels {
    pub(super) fn new(seats: usize) -> Self {
        Self { seats, kept: BTreeMap::new() }
    }

    pub(super) fn get(&self, name: &str) -> Option<&LevelSeats> {
        self.kept.get(name)
    }

    /// All levels sorted by name, for the debug endpoints.
    pub(super) fn shown(&self) -> Vec<Shown> {
        self.kept.values().map(|kept| Shown { level: kept.level.clone(), leaves: !kept.wanted }).collect()
    }

    /// Whether any removed levels are still draining.
    pub(super) fn has_leftovers(&self) -> bool {
        self.kept.values().any(|kept| !kept.wanted)
    }

    /// Replaces the set of levels.
    pub(super) fn set(&mut self, objects: Vec<Object<LevelSpec>>) {
        self.kept.values_mut().for_each(|kept| kept.wanted = false);
        for object in objects {
            match self.kept.get_mut(&object.name) {
                Some(kept) => (kept.object, kept.wanted) = (object, true),
                None => _ = self.kept.insert(object.name.clone(), LevelSeats::new(object)),
            }
        }
        self.kept.retain(|_, kept| kept.wanted || !kept.level.is_idle());
        let shares = |kept: &LevelSeats| f64::from(kept.object.spec.shares().nominal_concurrency_shares);
        let all: f64 = self.kept.values().map(shares).sum();
        for kept in self.kept.values_mut() {
            let part = if all > 0.0 { shares(kept) / all } else { 0.0 };
            kept.share(self.seats, part);
        }
        self.adjust();
    }

    /// Reallocates seats from idle levels to those that can use them.
    pub(super) fn adjust(&mut self) {
        self.kept.values_mut().for_each(|kept| kept.demand.add(kept.level.demand()));
        let all: usize = self.kept.values().map(|kept| kept.nominal).sum();
        let (exempt, limited): (Vec<_>, Vec<_>) = self.kept.values_mut().partition(|kept| kept.object.spec.is_exempt());
        let mut left = all as f64;
        for kept in exempt {
            let needed = kept.least.max(kept.demand.most);
            left -= needed as f64;
            kept.give(needed, needed as f64);
        }
        let claims: Vec<Claim> = limited.iter().map(|kept| kept.claim()).collect();
        let least: f64 = limited.iter().map(|kept| kept.least as f64).sum();
        let needed: f64 = claims.iter().map(|claim| claim.least).sum();
        let divided = if left > needed { divide(all as f64, &claims) } else { None };
        let fair = divided.as_ref().map_or(0.0, |(_, part)| *part);
        metrics::gauge!("apiserver_flowcontrol_seat_fair_frac").set(fair);
        for (index, (kept, claim)) in limited.into_iter().zip(claims).enumerate() {
            let own = kept.least as f64;
            let seats = match &divided {
                Some((seats, _)) => seats[index].round(),
                // The bounds cannot be satisfied, so keep the current seats.
                None if left > needed => kept.current.unwrap_or(kept.nominal) as f64,
                None if left > least => own + ((claim.least - own) * (left - least) / (needed - least)).round(),
                None => own,
            };
            kept.give(seats as usize, claim.target);
        }
    }
}

// === impl Kept ===

impl LevelSeats {
    fn new(object: Object<LevelSpec>) -> Self {
        Self {
            level: Level::new(&object.name, object.spec.rule(), 0),
            object,
            wanted: true,
            nominal: 0,
            least: 0,
            most: 0,
            current: None,
            demand: Smoothed::default(),
        }
    }

    /// Computes the seats for a fraction of the server's total.
    fn share(&mut self, server: usize, part: f64) {
        let shares = self.object.spec.shares();
        self.nominal = (server as f64 * part).ceil() as usize;
        let percent = |percent: u32| (self.nominal as f64 * f64::from(percent) / 100.0).round() as usize;
        let lendable = percent(shares.lendable_percent).min(self.nominal);
        self.least = self.nominal - lendable;
        self.most = self.nominal + shares.borrowing_limit_percent.map_or(server, percent);
        self.current.get_or_insert(self.nominal - lendable / 2);
        self.tell("nominal_limit_seats", self.nominal as f64);
        self.tell("lower_limit_seats", self.least as f64);
        self.tell("upper_limit_seats", self.most as f64);
    }

    /// A level keeps its recent demand, up to its nominal seats.
    fn claim(&self) -> Claim {
        let least = self.least.max(self.nominal.min(self.demand.most)) as f64;
        Claim { least, most: self.most as f64, target: least.max(self.demand.smoothed) }
    }

    fn give(&mut self, seats: usize, target: f64) {
        self.current = Some(seats);
        self.level.configure(self.object.spec.rule(), seats);
        self.tell("current_limit_seats", seats as f64);
        self.tell("target_seats", target);
        self.tell("demand_seats_high_watermark", self.demand.most as f64);
        self.tell("demand_seats_average", self.demand.mean);
        self.tell("demand_seats_stdev", self.demand.deviation);
        self.tell("demand_seats_smoothed", self.demand.smoothed);
    }

    fn tell(&self, what: &str, value: f64) {
        let name = format!("apiserver_flowcontrol_{what}");
        metrics::gauge!(name, "priority_level" => self.object.name.clone()).set(value);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;
    use tokio::time::{Instant, advance};

    use super::*;
    use crate::flowcontrol::level::WaitingRequest;
    use crate::flowcontrol::queue::Cost;

    fn level(name: &str, limited: &serde_json::Value) -> Object<LevelSpec> {
        let spec = serde_json::from_value(json!({"limited": limited})).unwrap();
        Object { name: name.to_owned(), uid: String::new(), spec }
    }

    fn queuing(lendable: u32, borrowing: u32) -> serde_json::Value {
        json!({
            "nominalConcurrencyShares": 100,
            "lendablePercent": lendable,
            "borrowingLimitPercent": borrowing,
            "limitResponse": {"type": "Queue", "queuing": {"queues": 10, "handSize": 2, "queueLengthLimit": 10}},
        })
    }

    /// Upstream's two scenarios: 24 seats for two levels, of which one could use 24 and the other needs 6. The first
    /// gets 16, because of the other's lending limit or its own borrowing limit.
    #[tokio::test(start_paused = true)]
    async fn the_busy_borrow_from_the_idle() {
        for terms in [[(50, 67), (33, 50)], [(50, 33), (67, 50)]] {
            let mut levels = Levels::new(24);
            let [a, b] = terms.map(|(lendable, borrowing)| queuing(lendable, borrowing));
            levels.set(vec![level("a", &a), level("b", &b)]);
            assert_eq!(levels.kept.values().map(|kept| kept.nominal).collect::<Vec<_>>(), [12, 12]);
            // Requests without a seat wait, which counts as demand too.
            let mut asking = Vec::new();
            for (name, requests) in [("a", 24), ("b", 6)] {
                let level = levels.kept[name].level.clone();
                for hash in 0..requests {
                    let level = level.clone();
                    asking.push(tokio::spawn(async move {
                        let until = Instant::now() + Duration::from_secs(3600);
                        level.sit(hash, Cost::seats(1), until, WaitingRequest::default, || ()).await.is_ok()
                    }));
                }
            }
            tokio::task::yield_now().await;
            advance(Duration::from_secs(10)).await;
            levels.adjust();
            advance(Duration::from_secs(10)).await;
            levels.adjust();
            let current: Vec<_> = levels.kept.values().filter_map(|kept| kept.current).collect();
            assert_eq!(current, [16, 8], "{terms:?}");
            asking.into_iter().for_each(|task| task.abort());
        }
    }

    #[tokio::test]
    async fn a_level_goes_when_its_last_request_is_done() {
        let mut levels = Levels::new(24);
        levels.set(vec![level("a", &queuing(0, 0)), level("b", &queuing(0, 0))]);
        let busy = levels.kept["a"].level.clone();
        let (seat, _) = busy.sit(0, Cost::seats(1), Instant::now(), WaitingRequest::default, || ()).await.unwrap();
        levels.set(vec![level("b", &queuing(0, 0))]);
        assert!(levels.has_leftovers() && levels.get("a").is_some());
        busy.stand_up(seat);
        levels.set(vec![level("b", &queuing(0, 0))]);
        assert!(levels.get("a").is_none() && !levels.has_leftovers());
        assert_eq!(levels.kept["b"].nominal, 24);
    }
}
