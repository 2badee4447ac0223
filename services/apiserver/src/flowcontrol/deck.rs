//! Shuffle sharding: deals each flow a hand of queues.
//!
//! Two flows rarely have the same hand, so a flow that fills its queues leaves the others at least one.

/// The maximum hand size. With more cards the hash could not distinguish all hands, so validation rejects it.
const MAX_HAND_SIZE: usize = 15;

/// Shuffle sharding of flows over queues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Deck {
    size: usize,
    hand_size: usize,
}

/// The queues of one flow.
#[derive(Debug, Clone, Copy)]
pub(super) struct Hand {
    cards: [usize; MAX_HAND_SIZE],
    len: usize,
}

// === impl Deck ===

impl Deck {
    /// A deck of `size` queues, of which each flow gets `hand_size`.
    pub(super) fn new(size: usize, hand_size: usize) -> Self {
        let size = size.max(1);
        Self { size, hand_size: hand_size.clamp(1, size.min(MAX_HAND_SIZE)) }
    }

    /// The number of queues.
    pub(super) fn size(self) -> usize {
        self.size
    }

    /// The hand for a hash: distinct queues, with every set of them equally likely.
    pub(super) fn deal(self, mut hash: u64) -> Hand {
        let mut remainders = [0; MAX_HAND_SIZE];
        for (dealt, remainder) in remainders.iter_mut().enumerate().take(self.hand_size) {
            let remaining = (self.size - dealt) as u64;
            *remainder = (hash % remaining) as usize;
            hash /= remaining;
        }
        let mut cards = remainders;
        for (dealt, card) in cards.iter_mut().enumerate().take(self.hand_size) {
            // Each remainder indexes only the cards that were not yet dealt.
            for earlier in remainders[..dealt].iter().rev() {
                *card += usize::from(*card >= *earlier);
            }
        }
        Hand { cards, len: self.hand_size }
    }
}

// === impl Hand ===

impl Hand {
    /// The queues, starting at index `first` and wrapping around.
    pub(super) fn iter_from(&self, first: usize) -> impl Iterator<Item = usize> {
        (0..self.len).map(move |step| self.cards[(first + step) % self.len])
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn hand_has_distinct_cards(hash: u64, size in 1usize..600, hand_size in 1usize..=MAX_HAND_SIZE) {
            let hand_size = hand_size.min(size);
            let dealt: BTreeSet<usize> = Deck::new(size, hand_size).deal(hash).iter_from(0).collect();
            prop_assert_eq!(dealt.len(), hand_size);
            prop_assert!(dealt.iter().all(|card| *card < size));
        }
    }

    #[test]
    fn hands_are_equally_likely() {
        // Deal every ordering of 3 out of 20 cards once, so each of the 1140 sets appears 6 times.
        let deck = Deck::new(20, 3);
        let mut seen: BTreeMap<Vec<usize>, usize> = BTreeMap::new();
        for hash in 0..20 * 19 * 18 {
            let mut hand: Vec<usize> = deck.deal(hash).iter_from(0).collect();
            hand.sort_unstable();
            *seen.entry(hand).or_default() += 1;
        }
        assert_eq!(seen.len(), 1140);
        assert!(seen.values().all(|times| *times == 6));
    }
}
