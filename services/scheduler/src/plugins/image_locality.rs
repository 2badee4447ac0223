//! ImageLocality: prefers nodes that already have the Pod's images.

use crate::framework::{MAX_SCORE, SchedulingInput, Score, Scorer};
use crate::model::NodeInfo;

const MIB: i64 = 1 << 20;
/// A smaller total size scores zero.
const MIN_THRESHOLD: i64 = 23 * MIB;
/// The size per container at which the score is highest.
const MAX_CONTAINER_THRESHOLD: i64 = 1000 * MIB;

/// Prefers nodes that already have the Pod's images.
pub(crate) struct ImageLocality;

/// The Pod's images, each with the fraction of nodes that have it.
struct Images {
    spread: Vec<(String, f64)>,
}

impl Score for ImageLocality {
    fn name(&self) -> &'static str {
        "ImageLocality"
    }

    fn is_node_local(&self) -> bool {
        true
    }

    fn prepare<'a>(&self, input: SchedulingInput<'a>, _: &[&'a NodeInfo]) -> Option<Box<dyn Scorer + 'a>> {
        let spread = input.snapshot.image_spread(input.pod);
        (!spread.is_empty()).then(|| Box::new(Images { spread }) as Box<dyn Scorer>)
    }
}

impl Scorer for Images {
    fn rate(&self, node: &NodeInfo) -> i64 {
        let size =
            |(name, fraction): &(String, f64)| node.images.get(name).map_or(0, |size| (*size as f64 * fraction) as i64);
        let max_threshold = MAX_CONTAINER_THRESHOLD * self.spread.len().max(1) as i64;
        let total_size = self.spread.iter().map(size).sum::<i64>().clamp(MIN_THRESHOLD, max_threshold);
        MAX_SCORE * (total_size - MIN_THRESHOLD) / (max_threshold - MIN_THRESHOLD)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trireme_machinery::labels::Selector;

    use super::*;
    use crate::plugins::testing::{cluster, run_score};
    use crate::testing::{node, pod};

    #[test]
    fn the_node_that_has_the_image_scores_higher() {
        let images = json!([{"names": ["img:1"], "sizeBytes": 1_200_000_000}]);
        let snapshot = cluster(vec![node("a"), node("b").set(&["status", "images"], images)], vec![]);
        let scores = run_score(&ImageLocality, &pod("p").info(), &snapshot, &Selector::everything()).unwrap();
        assert_eq!(scores[0], 0);
        assert!(scores[1] > 50, "{scores:?}");
    }

    #[test]
    fn an_image_without_a_tag_is_the_latest() {
        let containers = json!([{"name": "a", "image": "reg:5000/a"}, {"name": "b", "image": "reg/a:1"}]);
        let pod = pod("p").set(&["spec", "containers"], containers).info();
        assert_eq!(pod.tagged_images().collect::<Vec<_>>(), ["reg:5000/a:latest", "reg/a:1"]);
    }
}
