//! Divides the server's seats among the priority levels.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::borrowing::{Bounds, allocate_seats};
use super::debug::LevelStatus;
use super::demand::SmoothedDemand;
use super::level::Level;
use super::specs::{LevelSpec, Object};

/// The server's priority levels, by name.
pub(super) struct Levels {
    /// The server's seats.
    seats: usize,
    levels: BTreeMap<String, LevelSeats>,
}

/// A level, and its seats.
pub(super) struct LevelSeats {
    pub(super) level: Arc<Level>,
    pub(super) object: Object<LevelSpec>,
    /// Whether the object still exists. If not, the level remains until its last request finishes.
    exists: bool,
    /// The nominal seats, from its shares.
    pub(super) nominal_seats: usize,
    /// The level's seats when it lends the maximum, and when it borrows the maximum.
    min_seats: usize,
    max_seats: usize,
    /// The current seats; `None` before the first allocation.
    current: Option<usize>,
    demand: SmoothedDemand,
}

// === impl Levels ===

impl Levels {
    pub(super) fn new(seats: usize) -> Self {
        Self { seats, levels: BTreeMap::new() }
    }

    pub(super) fn get(&self, name: &str) -> Option<&LevelSeats> {
        self.levels.get(name)
    }

    /// All levels sorted by name, for the debug endpoints.
    pub(super) fn statuses(&self) -> Vec<LevelStatus> {
        self.levels.values().map(|entry| LevelStatus { level: entry.level.clone(), quiescing: !entry.exists }).collect()
    }

    /// Whether any removed levels are still draining.
    pub(super) fn has_quiescing(&self) -> bool {
        self.levels.values().any(|entry| !entry.exists)
    }

    /// Replaces the set of levels.
    pub(super) fn set(&mut self, objects: Vec<Object<LevelSpec>>) {
        self.levels.values_mut().for_each(|entry| entry.exists = false);
        for object in objects {
            match self.levels.get_mut(&object.name) {
                Some(entry) => (entry.object, entry.exists) = (object, true),
                None => _ = self.levels.insert(object.name.clone(), LevelSeats::new(object)),
            }
        }
        self.levels.retain(|_, entry| entry.exists || !entry.level.is_idle());
        let shares = |entry: &LevelSeats| f64::from(entry.object.spec.shares().nominal_concurrency_shares);
        let total_shares: f64 = self.levels.values().map(shares).sum();
        for entry in self.levels.values_mut() {
            let fraction = if total_shares > 0.0 { shares(entry) / total_shares } else { 0.0 };
            entry.set_share(self.seats, fraction);
        }
        self.reallocate_seats();
    }

    /// Reallocates seats from idle levels to those that can use them.
    pub(super) fn reallocate_seats(&mut self) {
        self.levels.values_mut().for_each(|entry| entry.demand.add(entry.level.take_demand()));
        let total_seats: usize = self.levels.values().map(|entry| entry.nominal_seats).sum();
        let (exempt, limited): (Vec<_>, Vec<_>) =
            self.levels.values_mut().partition(|entry| entry.object.spec.is_exempt());
        let mut remaining = total_seats as f64;
        for entry in exempt {
            let needed = entry.min_seats.max(entry.demand.max_seats);
            remaining -= needed as f64;
            entry.set_seats(needed, needed as f64);
        }
        let all_bounds: Vec<Bounds> = limited.iter().map(|entry| entry.bounds()).collect();
        let min_seats: f64 = limited.iter().map(|entry| entry.min_seats as f64).sum();
        let needed: f64 = all_bounds.iter().map(|bounds| bounds.min_seats).sum();
        let allocation = if remaining > needed { allocate_seats(total_seats as f64, &all_bounds) } else { None };
        let fair_fraction = allocation.as_ref().map_or(0.0, |(_, fraction)| *fraction);
        metrics::gauge!("apiserver_flowcontrol_seat_fair_frac").set(fair_fraction);
        for (index, (entry, bounds)) in limited.into_iter().zip(all_bounds).enumerate() {
            let level_min = entry.min_seats as f64;
            let seats = match &allocation {
                Some((seats, _)) => seats[index].round(),
                // The bounds cannot be satisfied, so keep the current seats.
                None if remaining > needed => entry.current.unwrap_or(entry.nominal_seats) as f64,
                None if remaining > min_seats => {
                    level_min
                        + ((bounds.min_seats - level_min) * (remaining - min_seats) / (needed - min_seats)).round()
                }
                None => level_min,
            };
            entry.set_seats(seats as usize, bounds.target);
        }
    }
}

// === impl LevelSeats ===

impl LevelSeats {
    fn new(object: Object<LevelSpec>) -> Self {
        Self {
            level: Level::new(&object.name, object.spec.queuing_policy(), 0),
            object,
            exists: true,
            nominal_seats: 0,
            min_seats: 0,
            max_seats: 0,
            current: None,
            demand: SmoothedDemand::default(),
        }
    }

    /// Computes the seats for a fraction of the server's total.
    fn set_share(&mut self, server_seats: usize, fraction: f64) {
        let shares = self.object.spec.shares();
        self.nominal_seats = (server_seats as f64 * fraction).ceil() as usize;
        let percent = |percent: u32| (self.nominal_seats as f64 * f64::from(percent) / 100.0).round() as usize;
        let lendable = percent(shares.lendable_percent).min(self.nominal_seats);
        self.min_seats = self.nominal_seats - lendable;
        self.max_seats = self.nominal_seats + shares.borrowing_limit_percent.map_or(server_seats, percent);
        self.current.get_or_insert(self.nominal_seats - lendable / 2);
        self.set_gauge("nominal_limit_seats", self.nominal_seats as f64);
        self.set_gauge("lower_limit_seats", self.min_seats as f64);
        self.set_gauge("upper_limit_seats", self.max_seats as f64);
    }

    /// A level keeps its recent demand, up to its nominal seats.
    fn bounds(&self) -> Bounds {
        let min_seats = self.min_seats.max(self.nominal_seats.min(self.demand.max_seats)) as f64;
        Bounds { min_seats, max_seats: self.max_seats as f64, target: min_seats.max(self.demand.smoothed) }
    }

    fn set_seats(&mut self, seats: usize, target: f64) {
        self.current = Some(seats);
        self.level.configure(self.object.spec.queuing_policy(), seats);
        self.set_gauge("current_limit_seats", seats as f64);
        self.set_gauge("target_seats", target);
        self.set_gauge("demand_seats_high_watermark", self.demand.max_seats as f64);
        self.set_gauge("demand_seats_average", self.demand.mean);
        self.set_gauge("demand_seats_stdev", self.demand.deviation);
        self.set_gauge("demand_seats_smoothed", self.demand.smoothed);
    }

    fn set_gauge(&self, suffix: &str, value: f64) {
        let name = format!("apiserver_flowcontrol_{suffix}");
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
    async fn busy_levels_borrow_from_idle_ones() {
        for limits in [[(50, 67), (33, 50)], [(50, 33), (67, 50)]] {
            let mut levels = Levels::new(24);
            let [a, b] = limits.map(|(lendable, borrowing)| queuing(lendable, borrowing));
            levels.set(vec![level("a", &a), level("b", &b)]);
            assert_eq!(levels.levels.values().map(|entry| entry.nominal_seats).collect::<Vec<_>>(), [12, 12]);
            // Requests without a seat wait, which counts as demand too.
            let mut waiting = Vec::new();
            for (name, requests) in [("a", 24), ("b", 6)] {
                let level = levels.levels[name].level.clone();
                for hash in 0..requests {
                    let level = level.clone();
                    waiting.push(tokio::spawn(async move {
                        let deadline = Instant::now() + Duration::from_secs(3600);
                        level
                            .acquire_seats(hash, Cost::seats(1), deadline, WaitingRequest::default, || ())
                            .await
                            .is_ok()
                    }));
                }
            }
            tokio::task::yield_now().await;
            advance(Duration::from_secs(10)).await;
            levels.reallocate_seats();
            advance(Duration::from_secs(10)).await;
            levels.reallocate_seats();
            let current: Vec<_> = levels.levels.values().filter_map(|entry| entry.current).collect();
            assert_eq!(current, [16, 8], "{limits:?}");
            waiting.into_iter().for_each(|task| task.abort());
        }
    }

    #[tokio::test]
    async fn removed_level_drains_first() {
        let mut levels = Levels::new(24);
        levels.set(vec![level("a", &queuing(0, 0)), level("b", &queuing(0, 0))]);
        let busy = levels.levels["a"].level.clone();
        let (seat, _) =
            busy.acquire_seats(0, Cost::seats(1), Instant::now(), WaitingRequest::default, || ()).await.unwrap();
        levels.set(vec![level("b", &queuing(0, 0))]);
        assert!(levels.has_quiescing() && levels.get("a").is_some());
        busy.release_seat(seat);
        levels.set(vec![level("b", &queuing(0, 0))]);
        assert!(levels.get("a").is_none() && !levels.has_quiescing());
        assert_eq!(levels.levels["b"].nominal_seats, 24);
    }
}
