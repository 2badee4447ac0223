//! Sets of completion indexes, written as in `1,3-5`.

use std::fmt;

/// Sorted inclusive ranges with gaps between them.
#[derive(Debug, Clone, Default)]
pub(super) struct Indexes(Vec<(i32, i32)>);

impl Indexes {
    /// Parses a set, dropping indexes at or above `completions`, since an Indexed Job can be scaled down.
    pub(super) fn parse(text: Option<&str>, completions: i32) -> Self {
        let range = |part: &str| {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            Some((first.parse().ok()?, last.parse::<i32>().ok()?.min(completions - 1)))
        };
        Self::merged(text.unwrap_or_default().split(',').filter_map(range).filter(|(first, last)| first <= last))
    }

    fn merged(ranges: impl Iterator<Item = (i32, i32)>) -> Self {
        let mut ranges: Vec<_> = ranges.collect();
        ranges.sort_unstable();
        ranges.dedup_by(|next, previous| {
            let is_adjacent = next.0 - 1 <= previous.1;
            if is_adjacent {
                previous.1 = previous.1.max(next.1);
            }
            is_adjacent
        });
        Self(ranges)
    }

    pub(super) fn with(self, indexes: impl Iterator<Item = i32>) -> Self {
        Self::merged(self.0.into_iter().chain(indexes.map(|index| (index, index))))
    }

    pub(super) fn union(&self, other: &Self) -> Self {
        Self::merged(self.0.iter().chain(&other.0).copied())
    }

    pub(super) fn count(&self) -> i32 {
        self.0.iter().map(|(first, last)| last - first + 1).sum()
    }

    pub(super) fn contains(&self, index: i32) -> bool {
        self.0.get(self.0.partition_point(|(_, last)| *last < index)).is_some_and(|(first, _)| *first <= index)
    }

    /// The indexes below `completions` that are not in the set, in order.
    pub(super) fn missing(&self, completions: i32) -> impl Iterator<Item = i32> {
        let starts = std::iter::once(0).chain(self.0.iter().map(|(_, last)| last + 1));
        starts.zip(self.0.iter().map(|(first, _)| *first).chain([completions])).flat_map(|(start, end)| start..end)
    }
}

impl fmt::Display for Indexes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ranges = self.0.iter().map(|(first, last)| match last - first {
            0 => first.to_string(),
            1 => format!("{first},{last}"),
            _ => format!("{first}-{last}"),
        });
        f.write_str(&ranges.collect::<Vec<_>>().join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_or_more_consecutive_indexes_are_a_range() {
        let indexes = Indexes::parse(Some("1,4,6,9-20,30"), 11).with([5, 1].into_iter());
        assert_eq!((indexes.to_string().as_str(), indexes.count()), ("1,4-6,9,10", 6));
        assert_eq!(indexes.missing(12).collect::<Vec<_>>(), [0, 2, 3, 7, 8, 11]);
        assert!(indexes.contains(6) && !indexes.contains(7));
    }
}
