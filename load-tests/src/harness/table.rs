//! The results of both sides per trial, and their ratios.

/// Rows in the order in which they were first recorded.
#[derive(Default)]
pub(crate) struct Table(Vec<Row>);

struct Row {
    name: String,
    /// The values of Trireme and of Kubernetes, one per trial.
    results: [Vec<f64>; 2],
}

impl Table {
    /// Records the result of one trial. `side` is 0 for Trireme and 1 for Kubernetes.
    pub(crate) fn record(&mut self, name: &str, side: usize, result: f64) {
        let at = self.0.iter().position(|row| row.name == name).unwrap_or_else(|| {
            self.0.push(Row { name: name.to_owned(), results: Default::default() });
            self.0.len() - 1
        });
        self.0[at].results[side].push(result);
    }
}

impl std::fmt::Display for Table {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        writeln!(f, "| | Trireme | upstream | ratio | ratio range |\n|---|---|---|---|---|")?;
        for Row { name, results: [trireme, upstream] } in &self.0 {
            let mut ratios: Vec<f64> =
                trireme.iter().zip(upstream).map(|(trireme, upstream)| trireme / upstream).collect();
            ratios.sort_by(f64::total_cmp);
            let [Some(lowest), Some(highest)] = [ratios.first(), ratios.last()] else { continue };
            let (trireme, upstream) = (format_value(median(trireme)), format_value(median(upstream)));
            let ratio = median(&ratios);
            writeln!(f, "| {name} | {trireme} | {upstream} | **{ratio:.2}** | {lowest:.2} to {highest:.2} |")?;
        }
        Ok(())
    }
}

/// The median: the higher middle value for an even count, and 0 for no values.
pub(crate) fn median(results: &[f64]) -> f64 {
    let mut sorted = results.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted.get(sorted.len() / 2).copied().unwrap_or_default()
}

/// Formats a value with only its meaningful digits.
fn format_value(result: f64) -> String {
    match result {
        100.0.. => format!("{result:.0}"),
        10.0.. => format!("{result:.1}"),
        _ => format!("{result:.2}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trials_are_compared_pairwise() {
        let mut table = Table::default();
        for (trireme, upstream) in [(300.0, 100.0), (50.0, 50.0), (80.0, 40.0)] {
            table.record("gets", 0, trireme);
            table.record("gets", 1, upstream);
        }
        table.record("seconds", 0, 0.25);
        table.record("seconds", 1, 4.0);
        let text = table.to_string();
        let rows: Vec<&str> = text.lines().skip(2).collect();
        let expected =
            ["| gets | 80.0 | 50.0 | **2.00** | 1.00 to 3.00 |", "| seconds | 0.25 | 4.00 | **0.06** | 0.06 to 0.06 |"];
        assert_eq!(rows, expected);
    }
}
