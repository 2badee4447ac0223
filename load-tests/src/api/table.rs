//! The results of both sides per turn, and their ratios.

/// Rows in the order in which they were first recorded.
#[derive(Default)]
pub(super) struct Table(Vec<Row>);

struct Row {
    name: String,
    /// The values of Trireme and of Kubernetes, one per turn.
    figures: [Vec<f64>; 2],
}

impl Table {
    /// Records the result of one turn. `side` is 0 for Trireme and 1 for Kubernetes.
    pub(super) fn note(&mut self, name: &str, side: usize, figure: f64) {
        let at = self.0.iter().position(|row| row.name == name).unwrap_or_else(|| {
            self.0.push(Row { name: name.to_owned(), figures: Default::default() });
            self.0.len() - 1
        });
        self.0[at].figures[side].push(figure);
    }
}

impl std::fmt::Display for Table {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        writeln!(f, "| | Trireme | Kubernetes | ratio | of all turns |\n|---|---|---|---|---|")?;
        for Row { name, figures: [ours, theirs] } in &self.0 {
            let mut ratios: Vec<f64> = ours.iter().zip(theirs).map(|(ours, theirs)| ours / theirs).collect();
            ratios.sort_by(f64::total_cmp);
            let [Some(lowest), Some(highest)] = [ratios.first(), ratios.last()] else { continue };
            let (ours, theirs) = (shown(median(ours)), shown(median(theirs)));
            let ratio = median(&ratios);
            writeln!(f, "| {name} | {ours} | {theirs} | **{ratio:.2}** | {lowest:.2} to {highest:.2} |")?;
        }
        Ok(())
    }
}

/// The median: the higher middle value for an even count, and 0 for no values.
pub(super) fn median(figures: &[f64]) -> f64 {
    let mut sorted = figures.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted.get(sorted.len() / 2).copied().unwrap_or_default()
}

/// Formats a value with only its meaningful digits.
fn shown(figure: f64) -> String {
    match figure {
        100.0.. => format!("{figure:.0}"),
        10.0.. => format!("{figure:.1}"),
        _ => format!("{figure:.2}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn turns_are_compared_pair_by_pair() {
        let mut table = Table::default();
        for (ours, theirs) in [(300.0, 100.0), (50.0, 50.0), (80.0, 40.0)] {
            table.note("gets", 0, ours);
            table.note("gets", 1, theirs);
        }
        table.note("seconds", 0, 0.25);
        table.note("seconds", 1, 4.0);
        let text = table.to_string();
        let rows: Vec<&str> = text.lines().skip(2).collect();
        let expected =
            ["| gets | 80.0 | 50.0 | **2.00** | 1.00 to 3.00 |", "| seconds | 0.25 | 4.00 | **0.06** | 0.06 to 0.06 |"];
        assert_eq!(rows, expected);
    }
}
