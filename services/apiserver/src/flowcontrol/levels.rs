//! Divides the server's seats among the priority levels.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::borrowing::{Bounds, divide};
use super::debug::LevelStatus;
use super::demand::Smoothed;
use super::level::Level;
use super::specs::{LevelSpec, Object};

/// All levels.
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
    wanted: bool,
    /// The nominal seats, from its shares.
    pub(super) nominal: usize,
    /// The seats when it lends all that it may, and when it borrows all that it may.
    min_seats: usize,
    most: usize,
    /// The current seats; `None` before the first allocation.
    current: Option<usize>,
    demand: Smoothed,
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
        self.levels
            .values()
            .map(|levels| LevelStatus { level: levels.level.clone(), quiescing: !levels.wanted })
            .collect()
    }

    /// Whether any removed levels are still draining.
    pub(super) fn has_quiescing(&self) -> bool {
        self.levels.values().any(|levels| !levels.wanted)
    }

    /// Replaces the set of levels.
    pub(super) fn set(&mut self, objects: Vec<Object<LevelSpec>>) {
        self.levels.values_mut().for_each(|levels| levels.wanted = false);
        for object in objects {
            match self.levels.get_mut(&object.name) {
                Some(levels) => (levels.object, levels.wanted) = (object, true),
                None => _ = self.levels.insert(object.name.clone(), LevelSeats::new(object)),
            }
        }
        self.levels.retain(|_, levels| levels.wanted || !levels.level.is_idle());
        let shares = |levels: &LevelSeats| f64::from(levels.object.spec.shares().nominal_concurrency_shares);
        let all: f64 = self.levels.values().map(shares).sum();
        for levels in self.levels.values_mut() {
            let part = if all > 0.0 { shares(levels) / all } else { 0.0 };
            levels.share(self.seats, part);
        }
        self.adjust();
    }

    /// Reallocates seats from idle levels to those that can use them.
    pub(super) fn adjust(&mut self) {
        self.levels.values_mut().for_each(|levels| levels.demand.add(levels.level.demand()));
        let all: usize = self.levels.values().map(|levels| levels.nominal).sum();
        let (exempt, limited): (Vec<_>, Vec<_>) =
            self.levels.values_mut().partition(|levels| levels.object.spec.is_exempt());
        let mut left = all as f64;
        for levels in exempt {
            let needed = levels.min_seats.max(levels.demand.most);
            left -= needed as f64;
            levels.give(needed, needed as f64);
        }
        let claims: Vec<Bounds> = limited.iter().map(|levels| levels.bounds()).collect();
        let min_seats: f64 = limited.iter().map(|levels| levels.min_seats as f64).sum();
        let needed: f64 = claims.iter().map(|bounds| bounds.min_seats).sum();
        let divided = if left > needed { divide(all as f64, &claims) } else { None };
        let fair = divided.as_ref().map_or(0.0, |(_, part)| *part);
        metrics::gauge!("apiserver_flowcontrol_seat_fair_frac").set(fair);
        for (index, (levels, bounds)) in limited.into_iter().zip(claims).enumerate() {
            let own = levels.min_seats as f64;
            let seats = match &divided {
                Some((seats, _)) => seats[index].round(),
                // The bounds cannot be satisfied, so keep the current seats.
                None if left > needed => levels.current.unwrap_or(levels.nominal) as f64,
                None if left > min_seats => {
                    own + ((bounds.min_seats - own) * (left - min_seats) / (needed - min_seats)).round()
                }
                None => own,
            };
            levels.give(seats as usize, bounds.target);
        }
    }
}

// === impl LevelSeats ===

impl LevelSeats {
    fn new(object: Object<LevelSpec>) -> Self {
        Self {
            level: Level::new(&object.name, object.spec.rule(), 0),
            object,
            wanted: true,
            nominal: 0,
            min_seats: 0,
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
        self.min_seats = self.nominal - lendable;
        self.most = self.nominal + shares.borrowing_limit_percent.map_or(server, percent);
        self.current.get_or_insert(self.nominal - lendable / 2);
        self.report_metrics("nominal_limit_seats", self.nominal as f64);
        self.report_metrics("lower_limit_seats", self.min_seats as f64);
        self.report_metrics("upper_limit_seats", self.most as f64);
    }

    /// A level keeps its recent demand, up to its nominal seats.
    fn bounds(&self) -> Bounds {
        let min_seats = self.min_seats.max(self.nominal.min(self.demand.most)) as f64;
        Bounds { min_seats, most: self.most as f64, target: min_seats.max(self.demand.smoothed) }
    }

    fn give(&mut self, seats: usize, target: f64) {
        self.current = Some(seats);
        self.level.configure(self.object.spec.rule(), seats);
        self.report_metrics("current_limit_seats", seats as f64);
        self.report_metrics("target_seats", target);
        self.report_metrics("demand_seats_high_watermark", self.demand.most as f64);
        self.report_metrics("demand_seats_average", self.demand.mean);
        self.report_metrics("demand_seats_stdev", self.demand.deviation);
        self.report_metrics("demand_seats_smoothed", self.demand.smoothed);
    }

    fn report_metrics(&self, what: &str, value: f64) {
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
    async fn busy_levels_borrow_from_idle_ones() {
        for terms in [[(50, 67), (33, 50)], [(50, 33), (67, 50)]] {
            let mut levels = Levels::new(24);
            let [a, b] = terms.map(|(lendable, borrowing)| queuing(lendable, borrowing));
            levels.set(vec![level("a", &a), level("b", &b)]);
            assert_eq!(levels.levels.values().map(|entry| entry.nominal).collect::<Vec<_>>(), [12, 12]);
            // Requests without a seat wait, which counts as demand too.
            let mut waiting = Vec::new();
            for (name, requests) in [("a", 24), ("b", 6)] {
                let level = levels.levels[name].level.clone();
                for hash in 0..requests {
                    let level = level.clone();
                    waiting.push(tokio::spawn(async move {
                        let until = Instant::now() + Duration::from_secs(3600);
                        level.acquire_seats(hash, Cost::seats(1), until, WaitingRequest::default, || ()).await.is_ok()
                    }));
                }
            }
            tokio::task::yield_now().await;
            advance(Duration::from_secs(10)).await;
            levels.adjust();
            advance(Duration::from_secs(10)).await;
            levels.adjust();
            let current: Vec<_> = levels.levels.values().filter_map(|entry| entry.current).collect();
            assert_eq!(current, [16, 8], "{terms:?}");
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
        assert_eq!(levels.levels["b"].nominal, 24);
    }
}
